#!/usr/bin/env bash
# postgres.sh PROGRAM [ARGUMENT...]: runs one of PostgreSQL's programs.

# Debian keeps the server's programs out of PATH.
for dir in /usr/lib/postgresql/*/bin; do PATH=$PATH:$dir; done

# PostgreSQL does not run as root. In a user namespace it has another user ID, and can still reach the run directory.
if [ "$EUID" = 0 ]; then
    exec unshare --user --map-user=65534 --map-group=65534 "$@"
fi
exec "$@"
