# shellcheck shell=bash disable=SC2154
# The checks of the Laravel package. Sourced by .ci/run, after stages.sh.
#
# Laravel 13 needs PHP 8.3, so they run in a private tree of a newer Debian. Laravel 12 and 13 come from Packagist, and
# run on Debian 13. The source `debian` is the Laravel of Debian 14, and needs no Packagist.

# select_laravel 12|13|debian  sets the application's directory, and the commands that install and enter the tree.
select_laravel() {
    local suite=trixie wanted=(composer php-{cli,mbstring,pgsql,xml,zip} postgresql)
    if [[ $1 == debian ]]; then
        suite=forky
        wanted+=(php-laravel-framework)
    fi
    laravel_app=$(mktemp -d "$scratch/laravel.XXXXXX")/app
    install_php=(bash .ci/debian-tree install "$cache/debian-$suite" "$suite" "${wanted[@]}")
    in_php_tree=(bash .ci/debian-tree run "$cache/debian-$suite" env COMPOSER_ALLOW_SUPERUSER=1)
}

# php_step NAME LIMIT COMMAND...  is a step in the tree.
php_step() {
    step "$1" "$2" "${in_php_tree[@]}" "${@:3}"
}

# install_laravel_package PROGRAM [ARCHIVE]  also sets `run_laravel` to the prefix for tests/run.
install_laravel_package() {
    # The tree cannot see a target directory outside the checkout.
    local program=$laravel_app-vtq
    install -m 755 "$1" "$program"
    php_step 'build and install the Laravel package' 10m clients/laravel/tests/install "$program" "$laravel_app" "${@:2}"
    run_laravel=(clients/laravel/tests/run "$program" "$laravel_app")
}

# laravel_job PROGRAM [ARCHIVE]  runs the guide's job.
laravel_job() {
    if ((EUID != 0)); then
        omit 'no job ran through the Laravel package, because installing Laravel needs root'
        return
    fi
    select_laravel debian
    install_frameworks
    php_step 'a new Laravel application' "$install_limit" clients/laravel/tests/create-app "$laravel_app" debian
    install_laravel_package "$@"
    php_step 'one job through the Laravel package' 3m "${run_laravel[@]}" job
}

# install_laravel_tools 12|13|debian  selects that source, and installs what the suites need.
install_laravel_tools() {
    local tools=(ca-certificates git pgbouncer php-{ast,curl,redis,sqlite3} redis-server unzip)
    [[ $1 != debian ]] || tools+=(php-mockery phpunit)
    select_laravel "$1"
    step 'PHP in a tree of Debian' "$install_limit" "${install_php[@]}" "${tools[@]}"
}

# check_laravel PROGRAM 12|13|debian
check_laravel() {
    install_laravel_tools "$2"
    php_step "a new Laravel application ($2)" "$install_limit" clients/laravel/tests/create-app "$laravel_app" "$2"
    install_laravel_package "$1"
    # Phan comes from Packagist, and needs the types of the newest Laravel.
    [[ $2 != 13 ]] || php_step 'Phan and PHP_CodeSniffer' 10m clients/laravel/scripts/lint "$laravel_app"
    php_step 'Laravel with two workers' 20m "${run_laravel[@]}" direct
    php_step 'Laravel with two workers, through PgBouncer' 20m "${run_laravel[@]}" pooled
    php_step 'one round of the Laravel benchmark' 5m "${run_laravel[@]}" bench 1
}

# stage_laravel [12|13|debian]
stage_laravel() {
    packages base
    build_program
    check_laravel "$(target_dir)/debug/vtq" "${1:-13}"
}
