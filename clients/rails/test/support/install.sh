# shellcheck shell=bash
# source install.sh PROGRAM: installs the plain gem and the program outside the checkout, and enters a copy of the test application.
# PROGRAM can also be a platform gem, which contains both.
program=$(realpath "$1")
tests=$(realpath "$(dirname "${BASH_SOURCE[0]}")/..")
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

unset RAILS_ENV "${!VTQ_@}"
GEM_PATH=$(gem env path)
export GEM_PATH GEM_HOME=$scratch/gems PATH=$scratch/gems/bin:$PATH
if [[ $program == *.gem ]]; then
    gem install --local --no-document "$program"
else
    gem install --local --no-document "$("$tests/../scripts/pack" "$scratch")"
    ln -s "$program" "$GEM_HOME/bin/vtq"
fi
cp -r "$tests/app" "$scratch/app"
cd "$scratch/app" || exit
