# `export APP` writes an app's database to stdout. `import APP NAME` loads that into a new database of the same owner.
set -eu

if [ "$1" = export ]; then
    exec pg_dump -w "app_$2"
fi

sql() { psql -Xqw -v ON_ERROR_STOP=1 -v owner="app_$owner" -v name="$database" postgres; }
owner=$2 database=app_$3
sql <<'SQL'
SELECT format('CREATE ROLE %I', :'owner') WHERE :'owner' NOT IN (SELECT rolname FROM pg_roles) \gexec
CREATE DATABASE :"name" OWNER :"owner" TEMPLATE template0;
REVOKE ALL ON DATABASE :"name" FROM PUBLIC;
SQL
if ! psql -Xqw1 -v ON_ERROR_STOP=1 "$database" >/dev/null; then
    echo 'DROP DATABASE :"name"' | sql
    exit 1
fi
