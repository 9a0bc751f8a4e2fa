# shellcheck shell=bash disable=SC2154
# The stage for the Rails gem. Sourced by .ci/run, after stages.sh. It needs root.

# rails_packages PACKAGE...  installs packages of Debian 13, which has Rails 7.2, and sets `in_rails_tree` to the prefix
# for its commands.
rails_packages() {
    local tree=$cache/debian-trixie
    step "Debian 13 packages: $*" 15m bash .ci/debian-tree install "$tree" trixie "$@"
    in_rails_tree=(bash .ci/debian-tree run "$tree")
}

check_ruby() {
    rails_packages rubocop
    step 'RuboCop' 3m "${in_rails_tree[@]}" env --chdir=clients/rails rubocop --cache false
}

# test_rails PROGRAM
test_rails() {
    rails_packages rails ruby-pg puma postgresql pgbouncer
    # The tree cannot see a target directory outside the checkout.
    cp "$1" "$scratch/vtq"
    step 'the Rails gem' 30m "${in_rails_tree[@]}" clients/rails/test/run "$scratch/vtq"
}

stage_rails() {
    packages base
    check_ruby
    build_program
    test_rails "$(target_dir)/debug/vtq"
}
