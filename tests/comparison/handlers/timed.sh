# shellcheck shell=bash
# A --pipe handler whose jobs take as many seconds as its argument says. They fail while the file `down` exists.

pattern='"msg_id": *([0-9]+)'
while read -r line; do
    [[ $line =~ $pattern ]]
    echo "${BASH_REMATCH[1]} $APP_WORKER" >>starts
    sleep "$1"
    if [[ $line == *'"poison"'* ]]; then
        kill -KILL "$PPID"
        exit
    elif [[ -e down ]]; then
        echo "${BASH_REMATCH[1]} $APP_WORKER" >>failures
        echo '{"outcome": "retry", "error": "the service is down"}'
    else
        echo "${BASH_REMATCH[1]} $APP_WORKER" >>ends
        echo '{"outcome": "done"}'
    fi
done
