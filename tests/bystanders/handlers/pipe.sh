#!/usr/bin/env bash
# A --pipe handler. It records each start, and a long job then waits for the lock on the file `hold`.
set -eu

if [[ -e broken-$APP_WORKER ]]; then
    echo 'the application is broken' >&2
    exit 1
fi
pattern='"name": "([^"]+)"'
while read -r line; do
    [[ $line =~ $pattern ]]
    name=${BASH_REMATCH[1]}
    echo "$name $APP_WORKER ${EPOCHREALTIME/,/.}" >>starts
    [[ $name == short-* ]] || flock --shared hold true
    echo '{"outcome": "done"}'
done
