# shellcheck shell=bash disable=SC2154
# The stage for an old database, for many keys, schedules, queues and rows, and for old snapshots. Sourced by .ci/run, after stages.sh.

stage_tenants() {
    local part
    packages base python chaos
    build_program
    for part in age fairness schedules snapshots backup queues search; do
        step "tenants: $part" 20m env VTQ_CLIENTS="$cache/clients" VTQ="$(target_dir)/debug/vtq" tests/tenants/run "$part"
    done
}
