# Loads the output of pg_dumpall from stdin. The superuser exists already and keeps its current password.
#
# Each database is loaded by its own psql, which stops at the first error. A database that fails admits only superusers,
# and the script exits with status 65. With an argument, it replaces only that database.
set -eu

if [ "${1:-}" = --section ]; then
    [ -z "$ONLY" ] || echo 'DROP DATABASE IF EXISTS :"name" WITH (FORCE)' | psql -Xqw -v name="$2" postgres
    psql -Xqw -v ON_ERROR_STOP=1 postgres >/dev/null && exit
    status=$?
    cat >/dev/null
    [ "$status" = 3 ] && [ -n "$2" ] || exit 1
    echo "the database $2 is incomplete, and admits only the administrator" >&2
    echo 'ALTER DATABASE :"name" CONNECTION LIMIT 0' | psql -Xqw -v name="$2" postgres || :
    exit 65
fi

# A heading starts a section only outside COPY data and \restrict blocks, where the content is the user's.
SCRIPT=$0 ONLY=${1:-} LC_ALL=C awk '
function finish(    status) {
    if (!is_open) return
    is_open = 0
    status = close(command)
    if (status == 65 || status == 65 * 256) result = 65
    else if (status) { result = 1; exit }
}
function start(name) {
    is_globals = name == ""
    is_open = ENVIRON["ONLY"] == "" || ENVIRON["ONLY"] == name
    seen = seen || is_open
    gsub(/\047/, "\047\\\\\047\047", name)
    command = "sh \"$SCRIPT\" --section \047" name "\047"
    if (is_open) printf "" | command
}
BEGIN { start("") }
is_copy { is_copy = $0 != "\\." }
!is_copy && key == "" && /^-- Database ".*" dump$/ { finish(); start(substr($0, 14, length($0) - 19)) }
!is_copy && key == "" && /^\\restrict / { key = $2 }
key != "" && $0 == "\\unrestrict " key { key = "" }
/^COPY .* FROM stdin;$/ && key == "" { is_copy = 1 }
is_globals && /^(CREATE ROLE postgres;$|ALTER ROLE postgres WITH )/ { next }
is_open { print | command }
END {
    finish()
    if (!seen) { print "the dump has no database " ENVIRON["ONLY"] > "/dev/stderr"; result = 1 }
    exit result
}'
