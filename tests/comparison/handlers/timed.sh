# shellcheck shell=bash
# A --pipe handler whose jobs take as many seconds as its argument says.

pattern='"msg_id": *([0-9]+)'
while read -r line; do
    [[ $line =~ $pattern ]]
    echo "${BASH_REMATCH[1]} $APP_WORKER" >>starts
    sleep "$1"
    echo "${BASH_REMATCH[1]} $APP_WORKER" >>ends
    echo '{"outcome": "done"}'
done
