# shellcheck shell=bash disable=SC2154
# The stage that measures what a fault costs other jobs. Sourced by .ci/run, after stages.sh.

stage_bystanders() {
    packages base python chaos
    require_node
    build_program
    step 'build the Rust worker' 15m cargo build --locked --features all-tests --example bystander
    step 'jobs of healthy workers beside faults' 30m env VTQ_CLIENTS="$cache/clients" \
        VTQ="$(target_dir)/debug/vtq" tests/bystanders/run
    step 'a distant database' 10m env VTQ_CLIENTS="$cache/clients" VTQ="$(target_dir)/debug/vtq" tests/bystanders/run distance
    step 'kills among jobs with one attempt' 20m env VTQ_CLIENTS="$cache/clients" VTQ="$(target_dir)/debug/vtq" tests/bystanders/run kills
    step 'an open transaction for each operation' 20m env VTQ_CLIENTS="$cache/clients" \
        VTQ="$(target_dir)/debug/vtq" tests/bystanders/run transactions
}
