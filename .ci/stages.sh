# shellcheck shell=bash disable=SC2154
# The stages of the gate. Sourced by .ci/run, which sets `cache`, `versions` and `is_full`. Each stage works on a
# fresh clone.

# Cargo resolves features from the selected packages, so -p would build most dependencies again. The steps select all
# packages or the default members, which have the same features.
workspace=(--workspace --exclude vtq-sqlx-tests --no-default-features --features all-tests --features chaos)

# The benchmarks are a separate workspace, because their peers are hundreds of extra crates.
benchmarks=(--manifest-path crates/vtq-bench/Cargo.toml)

# The SQL tests that depend on plans, locks and errors, which can differ between PostgreSQL releases.
core_sql_tests=(sql::promises::{fence,lanes,races,read,send,unique,whole_queue} sql::internals::plans)
all_sql_tests=(sql:: pgmq:: model::combined::random)

# The time limit of a download or an installation. It only ends one that hangs, so it is generous even for a slow machine.
install_limit=30m

# The suites that have test = false, and that a full run needs.
client_suites=(--test languages --test conformance --test conversions --test incidents)

# packages GROUP...  installs the missing system packages of these groups: see .ci/install-packages.
packages() {
    step "system packages: $*" "$install_limit" bash .ci/install-packages "$@"
}

# Puts Node.js from conda-forge on the PATH, unless the machine has a release that is new enough. Debian's is too old.
require_node() {
    local required=26 installed
    installed=$(node --print 'process.versions.node.split(".")[0]' 2>/dev/null) || installed=0
    if ((installed >= required)) && command -v npm >/dev/null; then
        return
    fi
    [[ -e $cache/node-$required/installed.txt ]] || command -v micromamba >/dev/null ||
        give_up "this stage needs Node.js $required and npm: install them, or install micromamba so that the gate can fetch them"
    step "install Node.js $required" "$install_limit" bash .ci/fetch-conda "$cache" "node-$required" "nodejs=$required"
    PATH=$cache/node-$required/bin:$PATH
}

# cargo_test NAME LIMIT [VARIABLE=VALUE...] cargo test ARGUMENT...  is a step that also fails if no test ran.
cargo_test() {
    step "$1" "$2" bash .ci/require-tests env VTQ_CLIENTS="$cache/clients" "${@:3}"
}

# Sets `newest_server` to the variable that selects the distribution's newest PostgreSQL, which a new user gets. It stays
# empty if the installed one is used.
fetch_newest_server() {
    step "the distribution's newest PostgreSQL" "$install_limit" bash .ci/fetch-newest-postgres "$cache"
    newest_server=()
    [[ ! -e $cache/postgresql-newest/bin ]] || newest_server=(VTQ_PG_BIN="$cache/postgresql-newest/bin")
}

target_dir() {
    cargo metadata --no-deps --format-version 1 | sed 's/.*"target_directory":"\([^"]*\)".*/\1/'
}

# Builds target/debug/vtq with the same features as the tests, so that nothing is compiled twice.
build_program() {
    step 'build vtq' 20m cargo test --no-run --test demo
}

check_sources() {
    step 'tracked files' 1m bash .ci/check-tree
    step 'cargo fmt' 1m cargo fmt --all --check
    step 'cargo fmt, benchmarks' 1m cargo fmt "${benchmarks[@]}" --check
    step 'cargo clippy' 15m cargo clippy "${workspace[@]}" --all-targets -- -D warnings
}

stage_quick() {
    packages base
    check_sources
    cargo_test 'unit tests' 20m cargo test --lib --bins
    cargo_test 'main SQL and worker tests' 20m cargo test --features all-tests --test it -- docs:: library::released sql::internals:: \
        sql::promises::{dead_letter,fail,fence,read,send}:: worker::{job,outcomes,shutdown}::
}

stage_lint() {
    packages base python shell adapters
    require_node
    step 'RuboCop' 3m env --chdir=clients/rails rubocop --cache false
    # Phan needs Laravel's types, so it runs in the stage laravel.
    step 'PHP_CodeSniffer' 3m phpcs --standard=PSR12 --extensions=php --report=emacs clients/laravel
    # The linters, the downloads and rustdoc each use at most one core, so they overlap.
    aside 'ruff and mypy' "$install_limit" bash .ci/check-python "$cache"
    step 'ShellCheck' 2m bash .ci/check-shell
    step 'GitHub workflows' "$install_limit" bash .ci/check-workflows "$cache"
    step 'the manual' "$install_limit" bash .ci/check-book "$cache"
    step 'Cargo.lock is current' "$install_limit" cargo fetch --locked --target "$(rustc -vV | sed -n 's/^host: //p')"
    step "the benchmarks' Cargo.lock is current" "$install_limit" cargo update "${benchmarks[@]}" --workspace --locked
    # Downloads leave cores idle, so a full run does them while it compiles. They finish before the first test starts.
    [[ -z $is_full ]] || aside 'downloads for the later stages' "$install_limit" bash .ci/prefetch "$cache" "${versions[@]}"
    check_sources
    rejoin 'ruff and mypy'
    step 'docker-compose.yml' "$install_limit" bash .ci/check-compose "$cache"
    aside 'Prettier, tsc and eslint' 20m env VTQ_CLIENTS="$cache/clients" clients/typescript/scripts/lint
    # --all-targets omits the targets that have test = false.
    step 'cargo clippy, optional test suites' 5m cargo clippy "${workspace[@]}" --test http_clients "${client_suites[@]}" -- -D warnings
    step 'cargo doc' 10m env RUSTDOCFLAGS='-D warnings' cargo doc --workspace --no-deps
    rejoin 'Prettier, tsc and eslint'
}

stage_test() {
    packages base
    step 'build the tests' 20m cargo test --no-run
    [[ -z $is_full ]] || rejoin 'downloads for the later stages'
    fetch_newest_server
    # The tests leave cores idle. The build starts later than they do, because its lock would block their start.
    [[ -z $is_full ]] || aside 'build the suites of the later stages' 40m \
        nice sh -c 'sleep 10 && cargo test --no-run "$@" && cargo test --no-run --features all-tests --test it' sh "${client_suites[@]}"
    cargo_test 'cargo test' 30m "${newest_server[@]}" cargo test
    rejoin_all
}

stage_long() {
    packages base python
    fetch_newest_server
    step 'build the other Rust tests' 20m python3 .ci/other_rust_tests.py --no-run
    cargo_test 'the other Rust tests' 50m "${newest_server[@]}" python3 .ci/other_rust_tests.py
}

stage_mutations() {
    packages base
    fetch_newest_server
    cargo_test "the model's mutations" 40m "${newest_server[@]}" cargo test --features all-tests --test it model::combined::mutations::
}

# The server from conda-forge has the header files for the plugin that records statements.
stage_coverage() {
    local version
    version=$(full_version 17)
    packages base
    step "install PostgreSQL $version" "$install_limit" bash .ci/fetch-postgres "$cache" "$version"
    build_program
    chmod 755 "$scratch"
    step 'dynamic SQL that no test reaches' 80m env VTQ="$(target_dir)/debug/vtq" VTQ_PG_BIN="$cache/postgresql-$version/bin" \
        tests/coverage/run "$scratch/coverage"
}

# stage_postgres VERSION [required]  runs the core SQL tests. Except in a full run, it runs all of them on the oldest and the
# newest release. A release that was requested by number is never omitted.
stage_postgres() {
    local version=$1 filters=("${core_sql_tests[@]}")
    [[ -n $is_full || $version != "${versions[0]}" && $version != "${versions[-1]}" ]] || filters=("${all_sql_tests[@]}")
    if [[ ${2:-} != required && ! -e $cache/postgresql-$version ]] && ! command -v micromamba >/dev/null; then
        omit "the SQL tests on PostgreSQL $version need micromamba"
        return
    fi
    packages base
    step "install PostgreSQL $version" "$install_limit" bash .ci/fetch-postgres "$cache" "$version"
    test_sql "$version" "${filters[@]}"
}

# test_sql VERSION FILTER...  runs tests on a release in the cache.
test_sql() {
    cargo_test "SQL tests on PostgreSQL $1" 40m VTQ_PG_BIN="$cache/postgresql-$1/bin" cargo test --features all-tests --test it -- "${@:2}"
}

stage_clients() {
    packages base python clients
    require_node
    build_program
    step 'build and install the Python wheel' "$install_limit" env VTQ_CLIENTS="$cache/clients" clients/python/tests/install wheel "$scratch/wheel"
    check_first_job "$scratch"/wheel/dist/*.whl
    cargo_test 'language packages, examples, metrics and file conversions' 35m VTQ_PYTHON_VENV="$scratch/wheel" \
        cargo test --test languages --test conversions
    rejoin_all
    # The browser's tests run one at a time, which leaves a core free.
    aside 'web UI in Chromium' 25m env VTQ_CLIENTS="$cache/clients" tests/browser/run
    cargo_test 'conformance of the Rust, Python and TypeScript workers' 30m cargo test --test conformance
    cargo_test 'incidents: doctor and the alert rules' 8m cargo test --test incidents
    # In a full run, the browser continues beside the remaining stages.
    [[ -n $is_full ]] || rejoin 'web UI in Chromium'
}

# check_first_job WHEEL  runs in the background, because it mostly installs packages on one core.
check_first_job() {
    local machine=(bash .ci/without-postgres)
    if ((EUID != 0)); then
        omit 'testing vtq dev without an installed PostgreSQL needs root'
        machine=()
    fi
    aside "the README's Python example under vtq dev" "$install_limit" env VTQ_CLIENTS="$cache/clients" "${machine[@]}" bash .ci/check-first-job "$1"
}

# The stages rails and laravel run the adapters' complete suites.
stage_adapters() {
    local program
    packages base
    build_program
    program=$(target_dir)/debug/vtq
    rails_job "$program"
    laravel_job "$program"
    go_job "$program"
}

# Sets `in_frameworks_tree` to the prefix for commands that need Rails, Laravel or Go.
install_frameworks() {
    step 'Rails, Laravel and Go in a tree of Debian 14' "$install_limit" bash .ci/fetch-frameworks "$cache"
    in_frameworks_tree=(bash .ci/debian-tree run "$cache/debian-forky")
}

# go_job PROGRAM  runs the manual's Go program.
go_job() {
    local work=$scratch/go
    if ((EUID != 0)); then
        omit 'installing pgx needs root, so the Go program did not run'
        return
    fi
    install_frameworks
    chmod 755 "$scratch"
    # The tree cannot see a target directory outside the checkout.
    install -D "$1" "$work/vtq"
    step "the manual's Go program" 10m "${in_frameworks_tree[@]}" env XDG_DATA_HOME="$work/data" "$work/vtq" dev -- tests/go/run
    step 'its development database stops' 3m bash .ci/await-dev-stop "$work/data"
}

stage_pgmq() {
    packages base python clients
    require_node
    build_program
    step "PGMQ's clients" 15m env VTQ_CLIENTS="$cache/clients" tests/pgmq/run
}

stage_api() {
    packages base python api
    require_node
    cargo_test 'HTTP API: third-party clients and nginx' 20m tests/api/run
}

stage_python() {
    packages base python suites
    step 'install Python 3.14' "$install_limit" bash .ci/fetch-python "$cache" 3.14
    step 'install the package from a git URL' 20m clients/python/tests/install git "$scratch/git"
    step 'install the program from a git URL' 20m bash .ci/check-cargo-install "$scratch/cargo"
    # This must follow cargo install, which moves the program out of the target directory.
    build_program
    cargo_test 'the Python package' 20m VTQ_PYTHON="$cache/python-3.14/bin/python" VTQ_PYTHON_VENV="$scratch/git" \
        VTQ_PAYLOAD_SEEDS=1000 cargo test --test languages python::
    step 'a Wagtail site' 10m env VTQ_PYTHON="$cache/python-3.14/bin/python" VTQ_CLIENTS="$cache/clients" \
        clients/python/tests/wagtail/run "$(target_dir)/debug/vtq"
    packages redis
    local python preload=(clients/python/tests/preload/run "$(target_dir)/debug/vtq")
    cargo_test 'conformance on Python 3.14' 20m VTQ_PYTHON="$cache/python-3.14/bin/python" cargo test --test conformance -- python::
    for python in python3 "$cache/python-3.14/bin/python"; do
        cargo_test "conformance with --preload on $python" 20m VTQ_PYTHON="$python" VTQ_CONFORMANCE_PRELOAD=1 \
            cargo test --test conformance -- python::
        step "the long tests of --preload on $python" 15m env VTQ_PYTHON="$python" VTQ_CLIENTS="$cache/clients" "${preload[@]}" check
    done
    step 'the memory of --preload and of Celery' 15m env VTQ_CLIENTS="$cache/clients" "${preload[@]}" benchmark
}

stage_rust() {
    packages base rust
    step 'Rust applications outside the workspace' 45m bash tests/applications/check "$scratch/applications"
    cargo_test 'sqlx transactions' 20m cargo test --workspace --no-default-features --test transactions
    cargo_test "the examples in the sqlx methods' documentation" 20m cargo test --workspace --no-default-features --doc sqlx
}

stage_chaos() {
    # Each of these tests keeps a cluster busy.
    local -x RUST_TEST_THREADS=3
    local pooler
    packages base python suites chaos
    require_node
    step 'build a PgBouncer that supports prepared statements' "$install_limit" bash .ci/fetch-pgbouncer "$cache"
    cargo_test 'chaos suite' 20m cargo test --features chaos --test chaos
    pooler=$(compgen -G "$cache/pgbouncer-*/pgbouncer" | head -n 1 || true)
    if [[ -n $pooler ]]; then
        cargo_test 'chaos suite, PgBouncer with prepared statements' 4m \
            VTQ_PGBOUNCER="$pooler" cargo test --features chaos --test chaos pooler
    else
        omit 'no PgBouncer with max_prepared_statements is available, so its tests did not run'
    fi

    build_program
    cargo_test 'worker commands among jobs that crash and hang' 25m VTQ_CHAOS_LONG=1 cargo test --test languages supervised::
    cargo_test 'workers with default settings that are killed 30 s after SIGTERM' 15m \
        VTQ_CHAOS_LONG=1 cargo test --test conformance default_worker
}

# Runs the README's first command.
stage_demo() {
    packages base
    mkdir -m 1777 "$scratch/tmp"
    chmod 755 "$scratch"
    step 'demo' 20m env TMPDIR="$scratch/tmp" cargo run -- demo
    step 'demo left no temporary files' 10s rmdir "$scratch/tmp"
}

stage_package() {
    local target package
    packages base
    target=$(target_dir)

    build_program
    step 'build the benchmarks without their peers' 20m cargo build "${benchmarks[@]}" --locked --target-dir "$target" --no-default-features
    step 'build the SQL tests' 20m cargo test --test it --no-run
    copy_programs "$target"

    # With the workspace's target directory and profile, cargo package reuses some of what the tests built.
    package=(env CARGO_TARGET_DIR="$target" CARGO_PROFILE_DEV_DEBUG="${CARGO_PROFILE_DEV_DEBUG:-false}" cargo package -p vtq-connect -p vtq)
    # A developer's tree may contain work in progress.
    [[ -n ${CI:-} ]] || package+=(--allow-dirty)
    # It compiles while the next steps wait.
    aside 'cargo package' 15m "${package[@]}"
    check_other_users
    # Each workload runs for a second, only to show that it still works.
    step 'benchmarks without their peers' 8m "$target/debug/vtq-bench" --quick --out /dev/null
    rejoin 'cargo package'
    step 'cargo package, dependent crates' 2m "${package[@]}" -p vtq-dev -p vtq-web -p vtq-cli --no-verify
}

# copy_programs TARGET_DIR  copies the programs for check_other_users, because the clone may be readable only by root.
copy_programs() {
    chmod 755 "$scratch"
    cargo test --test it --no-run --message-format json 2>/dev/null >"$scratch/built"
    install -m 755 "$(sed -n 's/.*"executable":"\([^"]*\/it-[^"]*\)".*/\1/p' "$scratch/built")" "$scratch/it"
    install -m 755 "$1/debug/vtq" "$scratch/vtq"
}

# check_other_users  runs the demo as a plain user, and without an installed PostgreSQL.
check_other_users() {
    local plain=$scratch/plain
    bash .ci/as-plain-user --make-home "$plain"
    step 'demo as a plain user' 90s bash .ci/as-plain-user "$plain" "$scratch/vtq" demo
    # One module is enough: only the start of the cluster differs for a plain user.
    step 'SQL tests as a plain user' 4m \
        bash .ci/require-tests bash .ci/as-plain-user "$plain" "$scratch/it" sql::promises::fail

    if ((EUID != 0)); then
        omit 'hiding PostgreSQL needs root, so the download of a private copy was not tested'
        return
    fi
    step 'demo downloads PostgreSQL with apt' 6m bash .ci/without-postgres bash .ci/check-download "$scratch/vtq" apt
    if command -v micromamba >/dev/null; then
        step 'demo downloads PostgreSQL with conda' 8m bash .ci/without-postgres bash .ci/check-download "$scratch/vtq" conda
    else
        omit 'micromamba is not installed, so the download from conda-forge was not tested'
    fi
}

# Sets `previous_program` to the program of the release in tests/compatibility/releases.py.
build_previous_release() {
    local release
    release=$(PYTHONPATH=tests/compatibility python3 -Bc 'import releases; print(releases.RELEASE)')
    step "build release $release" 20m bash .ci/build-for-upgrade "$cache" "$release"
    previous_program=$cache/vtq-$release
}

stage_upgrade() {
    packages base python
    build_program
    fetch_newest_server
    local drill=(env "${newest_server[@]}" tests/drills/upgrade)
    build_previous_release
    step 'upgrade from the previous release under load' 30m \
        env VTQ_PREVIOUS="$previous_program" VTQ="$(target_dir)/debug/vtq" "${drill[@]}"
    step 'build a trial migration' 10m bash .ci/build-for-upgrade "$cache" trial
    step 'upgrade under load, with the trial migration' 15m \
        env VTQ_PREVIOUS="$previous_program" VTQ="$cache/vtq-trial" "${drill[@]}" --queues 200 --disturbances kills,freezes
}

# Debian has no package of Citus, so the machine must have it. The GitHub workflow uses the vendor's image.
stage_citus() {
    local library
    library=$(compgen -G '/usr/lib/postgresql/*/lib/citus.so' | tail -n 1) ||
        give_up 'Citus is not installed in /usr/lib/postgresql: install it, or set VTQ_PG_BIN and run tests/citus/run'
    packages base python
    require_node
    build_program
    step 'Citus under load, with crashes, a new node, a rebalance and a migration' 20m env VTQ_CLIENTS="$cache/clients" \
        VTQ_PG_BIN="${library%/lib/citus.so}/bin" VTQ="$(target_dir)/debug/vtq" tests/citus/run --rounds 100
}

stage_compatibility() {
    packages base python suites
    require_node
    build_program
    step 'build cargo-semver-checks' 40m bash .ci/fetch-semver-checks "$cache"
    install_rails
    install_laravel_tools debian
    step 'the previous release: package tests, examples and Rust API' 120m env PATH="$cache/semver-checks/bin:$PATH" \
        IN_RAILS_TREE="${in_rails_tree[*]@Q}" IN_PHP_TREE="${in_php_tree[*]@Q}" \
        VTQ_CLIENTS="$cache/clients" VTQ="$(target_dir)/debug/vtq" tests/compatibility/run.py
}

stage_comparison() {
    packages base python chaos
    require_node
    build_program
    build_previous_release
    local compare=(env VTQ_CLIENTS="$cache/clients" VTQ_PREVIOUS="$previous_program" VTQ="$(target_dir)/debug/vtq" tests/comparison/run)
    step 'the rule that compares trials' 5m env VTQ_CLIENTS="$cache/clients" \
        clients/python/tests/python -m pytest -p no:cacheprovider tests/comparison/test_rounds.py
    step 'ordinary applications on the previous release and on the work tree' 100m "${compare[@]}"
    step 'combinations of conditions on both builds' 180m "${compare[@]}" conditions
    step 'fixed regressions on the work tree' 10m "${compare[@]}" regressions
    step 'programs with steps on workers of both builds' 20m "${compare[@]}" steps
}

stage_release() {
    local tools=(env PATH="$cache/release-tools/bin:$PATH" VTQ_CLIENTS="$cache/clients")
    packages base python release
    require_node
    step 'create the environment for the release tools' 1m python3 -m venv "$cache/release-tools"
    step 'install the release tools' "$install_limit" "${tools[@]}" pip install --quiet --requirement .ci/release-requirements.txt
    step 'build the archive and the wheel' 30m "${tools[@]}" bash .ci/release program "$scratch/release"
    step "run a job with the archive's program" 5m bash .ci/check-program "$scratch"/release/vtq-v*.tar.gz
    step 'build the other packages' 5m "${tools[@]}" bash .ci/release packages "$scratch/release"
    step 'install them, and run the examples' 10m "${tools[@]}" \
        pg_virtualenv -t bash .ci/check-release "$scratch/release"
    rails_job "$scratch"/release/vtq-rails-*-linux.gem
    laravel_job "$scratch"/release/image/*/vtq "$scratch"/release/vtq-laravel-*.tar.gz
}

stage_bench() {
    packages base
    step 'vtq-bench with its peers' 30m cargo clippy "${benchmarks[@]}" --locked --target-dir "$(target_dir)" --all-targets -- -D warnings
}
