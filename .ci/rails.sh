# shellcheck shell=bash disable=SC2154
# The stage for the Rails gem. Sourced by .ci/run, after stages.sh. It needs root.

# rails_packages PACKAGE...  installs packages of Debian 13, which has Rails 7.2, and sets `in_rails_tree` to the prefix
# for its commands.
rails_packages() {
    local tree=$cache/debian-trixie
    step "Debian 13 packages: $*" "$install_limit" bash .ci/debian-tree install "$tree" trixie "$@"
    in_rails_tree=(bash .ci/debian-tree run "$tree")
}

check_ruby() {
    rails_packages rubocop
    step 'RuboCop' 3m "${in_rails_tree[@]}" env --chdir=clients/rails rubocop --cache false
}

# rails_job PROGRAM|GEM  runs one job through the gem. It needs only the gem's dependencies, and uses this machine's server.
rails_job() {
    local copy=$scratch/for-rails-${1##*/}
    if ((EUID != 0)); then
        omit 'no job ran through the Rails gem, because installing Rails needs root'
        return
    fi
    packages base
    install_frameworks
    install -m 755 "$1" "$copy"
    step 'one job through the Rails gem' 3m \
        pg_virtualenv -t "${in_frameworks_tree[@]}" clients/rails/test/one-job "$copy"
}

# install_rails  installs what the suites need, and sets `in_rails_tree`.
install_rails() {
    rails_packages rails ruby-{et-orbi,pg,raabro,sidekiq} puma postgresql pgbouncer
    # Debian 13 has dropped Fugit. It is pure Ruby, so the package of Debian 12 works there.
    step "Fugit from this machine's Debian" "$install_limit" env --chdir="$scratch" \
        sh -c 'apt-get -qq update && apt-get -qq download ruby-fugit && dpkg --extract ruby-fugit_*.deb fugit'
    in_rails_tree+=(env GEM_PATH="$scratch/fugit/usr/share/rubygems-integration/all:")
}

# test_rails PROGRAM
test_rails() {
    install_rails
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
