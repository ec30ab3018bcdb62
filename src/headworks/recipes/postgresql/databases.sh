# The databases of apps:
#   list                       prints the apps that have tables
#   export APP                 writes an app's database to stdout, without owners
#   import APP NAME [replace]  loads a dump from stdin into the database of NAME, owned by the role of APP
#
# A dump is loaded into a new database, which gets its name only when it is complete.
set -eu
here=$(dirname "$0")
export PGOPTIONS="-c statement_timeout=0 -c client_min_messages=warning"
sql() { psql -XAqtw -v ON_ERROR_STOP=1 -v owner="$owner" -v name="$name" -v new="new.$name" -v old="old.$name" "$@"; }
owner=app_${2:-} name=app_${3:-}

has_tables() {
    [ -n "$(sql -c "SELECT 1 FROM pg_class WHERE oid >= 16384 AND relkind IN ('r', 'p') AND oid NOT IN
                    (SELECT objid FROM pg_depend WHERE deptype = 'e') LIMIT 1" "$1" || echo unknown)" ]
}

# Converts gzip and the custom and tar formats to SQL. A shell reports only the last status of a pipeline.
decode() {
    head=$(mktemp -p "$scratch")
    dd bs=1 count=5 of="$head" status=none
    case $(od -An -tx1 "$head" | tr -d ' ') in
    1f8b*) cat "$head" - | { gzip -dc || touch "$scratch/failed"; } | decode ;;
    5047444d50 | 746f632e64) cat "$head" - | pg_restore --no-owner -f - ;;
    efbbbf*) tail -c 2 "$head" | cat - /dev/fd/3 ;;
    *) cat "$head" - ;;
    esac 3<&0
}

# The rename blocks new connections, and waits five seconds for the others to be closed.
swap() {
    {
        sleep 1
        echo "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = :'name'" | sql postgres
    } >/dev/null &
    sql postgres <<'SQL'
DROP DATABASE IF EXISTS :"old" WITH (FORCE);
BEGIN;
ALTER DATABASE :"name" RENAME TO :"old";
ALTER DATABASE :"old" CONNECTION LIMIT 0;
ALTER DATABASE :"new" RENAME TO :"name";
COMMIT;
SQL
}

case $1 in
list)
    databases=$(sql -c "SELECT datname FROM pg_database WHERE datname LIKE 'app\\_%' ORDER BY 1" postgres)
    for name in $databases; do ! has_tables "$name" || echo "${name#app_}"; done
    exit
    ;;
export) exec pg_dump -w --no-owner "$owner" ;;
esac

exists=$(echo "SELECT 1 FROM pg_database WHERE datname = :'name'" | sql postgres)
if [ -n "$exists" ] && [ -z "${4:-}" ] && has_tables "$name"; then
    echo "the database $name already exists and has tables" >&2
    exit 1
fi
scratch=$(mktemp -d)
trap 'rm -r "$scratch"; echo "DROP DATABASE IF EXISTS :\"new\" WITH (FORCE)" | sql postgres' EXIT
trap 'exit 1' HUP INT TERM
sql -v locale="${LOCALE:-}" postgres <<'SQL'
SELECT format('CREATE ROLE %I', :'owner') WHERE :'owner' NOT IN (SELECT rolname FROM pg_roles) \gexec
DROP DATABASE IF EXISTS :"new" WITH (FORCE);
SELECT format('CREATE DATABASE %I OWNER %I TEMPLATE template0', :'new', :'owner')
       || CASE WHEN :'locale' = '' THEN '' ELSE format(' LOCALE_PROVIDER icu ICU_LOCALE %L', :'locale') END \gexec
REVOKE ALL ON DATABASE :"new" FROM PUBLIC;
SQL
{ decode || touch "$scratch/failed"; } | { LC_ALL=C awk -f "$here/import.awk" || touch "$scratch/failed"; } |
    sql "new.$name" >/dev/null
[ ! -e "$scratch/failed" ] || exit 1
sql -f "$here/database.sql" -c ANALYZE "new.$name"
if [ -z "$exists" ]; then
    echo 'ALTER DATABASE :"new" RENAME TO :"name"' | sql postgres
else
    swap || swap || swap
    wait
    has_tables "old.$name" || echo 'DROP DATABASE :"old" WITH (FORCE)' | sql postgres
fi
