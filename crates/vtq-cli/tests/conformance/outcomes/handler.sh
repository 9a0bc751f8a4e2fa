#!/bin/sh
# The --exec and --pipe handler for the table. With --exec, its input has one line.

field() {
    printf '%s\n' "$line" | sed -E "s/.*\"$1\": ?\"([^\"]*)\".*/\1/"
}

while read -r line; do
    path=$(field path) ending=$(field ending)
    trap ': >"$path.cancelled"' TERM
    : >"$path.started"
    until [ -e "$path.end" ]; do sleep 0.05; done
    : >"$path.ended"
    case $ending in
        success) echo '{"outcome": "done"}' ;;
        deferral) echo '{"outcome": "defer", "delay": 3600}' ;;
        error) echo '{"outcome": "retry", "error": "connection reset by peer"}' ;;
        delay) echo '{"outcome": "retry", "retry_after": 3600, "error": "503 Service Unavailable"}' ;;
        crash) kill -KILL $$ ;;
    esac
    [ ! -e "$path.cancelled" ] || exit 0
done
