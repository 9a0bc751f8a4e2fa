# shellcheck shell=sh
# A --pipe handler with the jobs of jobs.py. It logs to standard output, and flushes when its input closes.

record() {
    echo "$1 ${2:-0} $$" >>events
}

record import
sleep 1
buffer=
while read -r line; do
    msg_id=$(printf '%s\n' "$line" | sed 's/.*"msg_id": *\([0-9]*\).*/\1/')
    record start "$msg_id"
    case $line in
        *'"ingest"'*) buffer="$buffer $msg_id" ;;
        *'"long"'*)
            while [ -e hold ]; do sleep 0.2; done
            sleep 0.5
            ;;
        *'"hang"'*) sleep 3600 ;;
        *'"crash"'*) kill -KILL $$ ;;
    esac
    record end "$msg_id"
    echo "finished job $msg_id"
    echo '{"outcome": "done"}'
done
for msg_id in $buffer; do
    record flush "$msg_id"
done
