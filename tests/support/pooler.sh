# shellcheck shell=bash
# PgBouncer in front of a temporary server, for the shell scripts that source this file.

# start_pooler DIRECTORY SERVER SETTING...  starts PgBouncer in transaction mode, as the owner of DIRECTORY.
# SERVER is a connection string. The settings are lines of pgbouncer.ini, and must say where it listens.
start_pooler() {
    local as_owner=()
    # PgBouncer does not run as root.
    ((EUID != 0)) || as_owner=(setpriv --reuid="$(stat -c %u "$1")" --regid="$(stat -c %g "$1")" --clear-groups)
    printf '%s\n' '[databases]' "* = $2" '[pgbouncer]' 'auth_type = any' 'pool_mode = transaction' \
        "pidfile = $1/pgbouncer.pid" "logfile = $1/pgbouncer.log" "${@:3}" >"$1/pgbouncer.ini"
    "${as_owner[@]}" "$(PATH=$PATH:/usr/sbin command -v pgbouncer)" --quiet --daemon "$1/pgbouncer.ini"
}

# stop_pooler DIRECTORY  does nothing if PgBouncer does not run there.
stop_pooler() {
    [[ ! -e $1/pgbouncer.pid ]] || kill -QUIT "$(<"$1/pgbouncer.pid")" || true
}
