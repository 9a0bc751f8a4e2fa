# shellcheck shell=bash disable=SC2154
# The stage for other machines and the newest runtimes. Sourced by .ci/run, after stages.sh. It needs root on x86-64.

arm_target=aarch64-unknown-linux-gnu
macos_target=aarch64-apple-darwin

# install_cross_compiler TARGET  sets `cross` to the prefix for commands that compile for other machines.
install_cross_compiler() {
    command -v rustup >/dev/null || give_up "compiling for $1 needs rustup, which installs that target's standard library"
    step "install Rust for $1" "$install_limit" rustup target add "$1"
    cross_dir=$(target_dir)/platforms
    cross=(env CARGO_TARGET_DIR="$cross_dir")
}

# The C code of ring and mimalloc needs Apple's SDK. A type check links nothing, so `true` replaces the C tools.
platform_macos() {
    install_cross_compiler "$macos_target"
    step 'type-check the program and the tests for macOS' 30m "${cross[@]}" \
        {CC,CXX,AR}_aarch64_apple_darwin=true CARGO_TARGET_AARCH64_APPLE_DARWIN_RUSTFLAGS='-D warnings' \
        cargo check --locked --target "$macos_target" "${workspace[@]}" --lib --bins --examples --tests --test '*'
}

# The profile and the flags are those of .ci/release.
platform_arm() {
    install_cross_compiler "$arm_target"
    step 'build the static program for ARM' 90m "${cross[@]}" CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc \
        CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUSTFLAGS='-C target-feature=+crt-static' \
        cargo build --locked --release --target "$arm_target" -p vtq-cli
    run_program 'emulated ARM' "$cross_dir/$arm_target/release/vtq" bash emulate-arm
}

platform_x86() {
    build_program
    run_program x86-64 "$(target_dir)/debug/vtq"
}

# run_program MACHINE PROGRAM [PREFIX...]  runs the demo and a worker as a plain user, who may be unable to read the checkout.
run_program() {
    local home=$scratch/${1// /-}
    local plain=(bash .ci/as-plain-user "$home")
    chmod 755 "$scratch"
    bash .ci/as-plain-user --make-home "$home"
    install -m 755 "$2" .ci/{check-worker,emulate-arm} "$home"
    install -m 644 "${PLATFORM_MESSAGES:-crates/vtq-cli/src/cmd/demo/sample.ndjson}" "$home/messages.ndjson"
    step "the demo on $1" 5m "${plain[@]}" "${@:3}" ./vtq demo
    step "a migration, retries and a dead letter on $1" 10m "${plain[@]}" pg_virtualenv -t "${@:3}" ./check-worker ./vtq messages.ndjson
}

platform_postgres() {
    step 'install PostgreSQL 19' "$install_limit" bash .ci/fetch-experimental-postgres "$cache" 19
    test_sql 19 "${all_sql_tests[@]}"
}

platform_python() {
    step 'install Python 3.15' "$install_limit" bash .ci/fetch-python "$cache" 3.15
    build_program
    cargo_test 'the Python package on 3.15' 30m VTQ_PYTHON="$cache/python-3.15/bin/python" cargo test --test languages python::
}

# stage_platforms [PART]
stage_platforms() {
    local part
    packages base python suites platforms
    for part in ${1:-x86 arm macos postgres-19 python-3.15}; do
        "platform_${part%-*}"
    done
}
