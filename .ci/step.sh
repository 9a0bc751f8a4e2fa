# shellcheck shell=bash
# Steps of a run: each is announced, timed, bounded, and named when it fails. Sourced by .ci/run.

current='before the first step'
# The process of each running check, by its name.
declare -A pids=()
# A line of the summary for each check that has ended.
times=()
# A folder for what the run itself needs, gone when it ends.
scratch=$(mktemp -d /tmp/vtq-run.XXXXXX)

# step NAME LIMIT COMMAND...  runs one check; the run ends with the first that fails.
step() {
    announce "$1"
    launch "$@"
    await "$1"
}

# aside NAME LIMIT COMMAND...  starts one check that goes on beside the next steps, until `rejoin NAME`.
aside() {
    launch "$@" >"$(file_of "$1").log" 2>&1
}

# rejoin NAME  waits for that check, and shows what it has printed.
rejoin() {
    announce "$1"
    await "$1"
}

# rejoin_all  waits for the checks that are still in the background.
rejoin_all() {
    local name
    for name in "${!pids[@]}"; do
        rejoin "$name"
    done
}

announce() {
    current=$1
    printf '\n== %s\n' "$1"
}

# file_of NAME  prints the path of a check's files, without their extension.
file_of() {
    echo "$scratch/step-${1//\//-}"
}

# launch NAME LIMIT COMMAND...
launch() {
    bash .ci/measure "$(file_of "$1").times" "${@:2}" &
    pids[$1]=$!
}

# await NAME  waits for a check, and ends the run if it has failed.
await() {
    local name=$1 log started=$SECONDS status=0 remark=
    log=$(file_of "$name").log
    wait "${pids[$name]}" || status=$?
    unset 'pids[$name]'
    if [[ -e $log ]]; then
        cat "$log" && rm "$log"
        remark=" (in the background, awaited for $((SECONDS - started)) s)"
    fi
    ((status == 0)) || remark+=' (failed)'
    record_time "$name" "$remark"
    ((status == 0)) || exit "$status"
    current="after $name"
}

# record_time NAME REMARK  prints the times of a check, and keeps them for the summary.
record_time() {
    local wall cpu machine
    read -r wall cpu machine <"$(file_of "$1").times" || return 0
    printf -- '-- %s: %d s, CPU %d s, machine CPU %d s\n' "$1$2" "$wall" "$cpu" "$machine"
    times+=("$(printf '%6d %6d %12d  %s' "$wall" "$cpu" "$machine" "$1$2")")
}

print_times() {
    printf '\n== seconds of each step\n%6s %6s %12s\n' wall CPU 'machine CPU'
    printf '%s\n' "${times[@]}"
}

# omit REASON  reports a check that cannot run here. If CI is set, that ends the run.
omit() {
    bash .ci/omit "$1" || give_up "$1"
}

# give_up TEXT  ends the run for a reason that is no step.
give_up() {
    current=$1
    exit 1
}

# finish  ends a run in which every step passed.
finish() {
    current=
    print_times
    printf '\n== all steps passed in %d s\n' "$SECONDS"
}

on_signal() {
    current="$current (interrupted)"
    exit $((128 + $1))
}

on_exit() {
    local status=$? name
    for name in "${!pids[@]}"; do
        { kill -TERM "${pids[$name]}" && wait "${pids[$name]}"; } 2>/dev/null || true
        record_time "$name" ' (not awaited)'
    done
    rm -rf "$scratch"
    if [[ -n $current ]]; then
        print_times
        printf '\n== FAILED: %s (exit %d, after %d s)\n' "$current" "$status" "$SECONDS"
    fi
    exit "$status"
}

trap on_exit EXIT
trap 'on_signal 1' HUP
trap 'on_signal 2' INT
trap 'on_signal 15' TERM
