# shellcheck shell=bash
# Steps of a run: each is announced, timed, bounded, and named when it fails. Sourced by .ci/run.

current='before the first step'
step_pid=
# The process of each check that `aside` has started, by its name.
declare -A aside_pids=()
# A line of the summary for each check that has passed.
times=()
# A folder for what the run itself needs, gone when it ends.
scratch=$(mktemp -d /tmp/vtq-run.XXXXXX)

# step NAME LIMIT COMMAND...  runs one check; the run ends with the first that fails.
step() {
    local name=$1 limit=$2 started=$SECONDS status=0
    shift 2
    current=$name
    printf '\n== %s\n' "$name"
    # In the background, because bash answers a signal only between foreground commands. That would start the
    # command with SIGINT ignored, which the programs under test must be able to receive: hence default-signal.
    env --default-signal=INT,QUIT timeout --kill-after=20s "$limit" "$@" &
    step_pid=$!
    wait "$step_pid" || status=$?
    step_pid=
    ((status != 124)) || printf '%s: stopped at its limit of %s\n' "$name" "$limit"
    ((status == 0)) || exit "$status"
    record_time "$name" $((SECONDS - started))
    current="after $name"
}

# aside NAME LIMIT COMMAND...  starts one check that goes on beside the next steps, until `rejoin NAME`.
aside() {
    local log=$scratch/aside-$1
    (
        started=$SECONDS
        env --default-signal=INT,QUIT timeout --kill-after=20s "${@:2}" &
        trap 'kill -TERM $! && wait $!' HUP TERM
        wait $! || exit
        echo $((SECONDS - started)) >"$log.seconds"
    ) >"$log" 2>&1 &
    aside_pids[$1]=$!
}

# rejoin NAME  waits for that check, and shows what it has printed.
rejoin() {
    local name=$1 log=$scratch/aside-$1 started=$SECONDS status=0
    current=$name
    printf '\n== %s\n' "$name"
    wait "${aside_pids[$name]}" || status=$?
    unset 'aside_pids[$name]'
    cat "$log"
    ((status != 124)) || printf '%s: stopped at its time limit\n' "$name"
    ((status == 0)) || exit "$status"
    record_time "$name (in the background, awaited for $((SECONDS - started)) s)" "$(<"$log.seconds")"
    current="after $name"
}

# rejoin_all  waits for the checks that are still in the background.
rejoin_all() {
    local name
    for name in "${!aside_pids[@]}"; do
        rejoin "$name"
    done
}

# record_time NAME SECONDS  prints the time of a check, and keeps it for the summary.
record_time() {
    printf -- '-- %s: %d s\n' "$1" "$2"
    times+=("$(printf '%6d s  %s' "$2" "$1")")
}

print_times() {
    printf '\n== time of each step\n'
    printf '%s\n' "${times[@]}"
}

# note TEXT  says what was left out, where it can be seen.
note() {
    printf '\n== note: %s\n' "$1"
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
    # timeout passes the signal on to the whole group of the step.
    [[ -z $step_pid ]] || { kill -TERM "$step_pid" && wait "$step_pid"; } || true
    current="$current (interrupted)"
    exit $((128 + $1))
}

on_exit() {
    local status=$? pid
    for pid in "${aside_pids[@]}"; do
        { kill -TERM "$pid" && wait "$pid"; } 2>/dev/null || true
    done
    rm -rf "$scratch"
    [[ -z $current ]] || printf '\n== FAILED: %s (exit %d, after %d s)\n' "$current" "$status" "$SECONDS"
    exit "$status"
}

trap on_exit EXIT
trap 'on_signal 1' HUP
trap 'on_signal 2' INT
trap 'on_signal 15' TERM
