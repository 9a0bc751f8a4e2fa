# shellcheck shell=bash disable=SC2154
# The stage for an old database, for many keys, schedules, queues and rows, and for old snapshots. Sourced by .ci/run, after stages.sh.

stage_tenants() {
    local part
    packages base python chaos
    build_program
    for part in age fairness schedules snapshots backup; do
        step "tenants: $part" 20m env VTQ_CLIENTS="$cache/clients" VTQ="$(target_dir)/debug/vtq" tests/tenants/run "$part"
    done
    # These two count the program's own time.
    step 'build a release' 40m cargo build --release --locked --bin vtq
    for part in queues search; do
        step "tenants: $part" 20m env VTQ_CLIENTS="$cache/clients" VTQ="$(target_dir)/release/vtq" tests/tenants/run "$part"
    done
}
