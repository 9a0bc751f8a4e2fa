# shellcheck shell=bash disable=SC2154
# The stage for workers inside a web server. The stage rails tests Puma. Sourced by .ci/run, after stages.sh.

stage_embedded() {
    packages base python rust
    require_node
    build_program
    step "the manual's workers inside a web server" 60m env VTQ_CLIENTS="$cache/clients" \
        VTQ="$(target_dir)/debug/vtq" tests/embedded/run
}
