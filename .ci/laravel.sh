# shellcheck shell=bash disable=SC2154
# The stage of the Laravel package. Sourced by .ci/run, after stages.sh.
#
# Laravel 13 needs PHP 8.3, so the stage runs in a private tree of Debian 13. Composer installs Laravel and the linters.

# php_step NAME LIMIT COMMAND...  is a step in that tree.
php_step() {
    step "$1" "$2" bash .ci/debian-tree run "$cache/debian-trixie" env COMPOSER_ALLOW_SUPERUSER=1 "${@:3}"
}

# install_laravel VTQ  creates the application $scratch/laravel, with the package.
install_laravel() {
    step 'PHP in a tree of Debian 13' 15m bash .ci/debian-tree install "$cache/debian-trixie" trixie \
        ca-certificates composer pgbouncer php-{ast,cli,curl,mbstring,pgsql,sqlite3,xml,zip} postgresql unzip
    # The tree cannot see a target directory outside the checkout.
    install -m 755 "$1" "$scratch/vtq"
    php_step 'build the Composer package, and install it in a new application' 10m \
        clients/laravel/tests/install "$scratch/vtq" "$scratch/laravel"
}

# The linters read Laravel's types, so this follows install_laravel.
lint_laravel() {
    php_step 'Phan and PHP_CodeSniffer' 10m clients/laravel/scripts/lint "$scratch/laravel"
}

# check_laravel VTQ
check_laravel() {
    local run=(clients/laravel/tests/run "$scratch/vtq" "$scratch/laravel")
    install_laravel "$1"
    lint_laravel
    php_step 'Laravel with two workers' 15m "${run[@]}" direct
    php_step 'Laravel with two workers, through PgBouncer' 15m "${run[@]}" pooled
    php_step 'one round of the Laravel benchmark' 5m "${run[@]}" bench 1
}

stage_laravel() {
    packages base
    build_program
    check_laravel "$(target_dir)/debug/vtq"
}
