# shellcheck shell=bash disable=SC2154
# The stage that runs workers against a badly behaved HTTP service. Sourced by .ci/run, after stages.sh.

stage_failures() {
    packages base python failures
    require_node
    build_program
    step 'build the Rust worker' 15m cargo build --locked --features all-tests --example hooks
    step 'workers against a badly behaved service' 40m env VTQ_CLIENTS="$cache/clients" \
        VTQ="$(target_dir)/debug/vtq" tests/failures/run
}
