# Makes the logins match $ACCOUNTS. Each namespace has a database and a role that owns all of its objects.
# Read-only logins get a second role instead, whose rights database.sql grants.
set -eu
psql -Xqtw -v ON_ERROR_STOP=1 -v locale="${LOCALE:-}" postgres >/dev/null <<'SQL'
SET client_min_messages = warning;
SET log_min_error_statement = panic;
SELECT pg_advisory_lock(1); -- all members of a replicated service run this script
\set accounts `printenv ACCOUNTS`
CREATE TEMPORARY TABLE account AS
    SELECT 'app_' || split_part(line, ' ', 1) AS login,
           split_part(line, ' ', 2) AS password,
           'app_' || split_part(line, ' ', 3) AS database,
           'capture' = ANY ((string_to_array(line, ' '))[4:]) AS captures,
           CASE split_part(line, ' ', 4) WHEN 'read' THEN 'read_app_' ELSE 'app_' END || split_part(line, ' ', 3) AS owner
    FROM unnest(string_to_array(:'accounts', E'\n')) AS line;

SELECT 'CREATE ROLE headworks_clients' WHERE to_regrole('headworks_clients') IS NULL \gexec
SELECT DISTINCT format('CREATE ROLE %I', role)
    FROM account, unnest(ARRAY[database, owner]) AS role WHERE role NOT IN (SELECT rolname FROM pg_roles) \gexec
SELECT DISTINCT format('CREATE DATABASE %1$I OWNER %1$I TEMPLATE template0', database)
       || CASE WHEN :'locale' = '' THEN '' ELSE format(' LOCALE_PROVIDER icu ICU_LOCALE %L', :'locale') END
    FROM account WHERE database NOT IN (SELECT datname FROM pg_database) \gexec

CREATE TEMPORARY VIEW client AS
    SELECT pg_roles.oid, rolname, rolcanlogin,
           (SELECT substr(setting, 6) FROM unnest(rolconfig) AS setting WHERE setting LIKE 'role=%') AS owner
    FROM pg_roles JOIN pg_auth_members ON member = pg_roles.oid
    WHERE roleid = 'headworks_clients'::text::regrole;

-- A session keeps the role that it logged in with.
CREATE TEMPORARY TABLE changed AS SELECT client.oid FROM client JOIN account ON login = rolname
    WHERE client.owner <> account.owner;

BEGIN;
REVOKE ALL ON DATABASE postgres, template1 FROM PUBLIC;
SELECT DISTINCT format('REVOKE ALL ON DATABASE %I FROM PUBLIC', database) FROM account \gexec
SELECT format('ALTER ROLE %I NOLOGIN PASSWORD NULL', rolname)
    FROM client WHERE rolcanlogin AND rolname NOT IN (SELECT login FROM account) \gexec
SELECT format('REVOKE %I FROM %I', client.owner, login)
    FROM client JOIN account ON login = rolname
    WHERE client.owner <> account.owner AND client.owner IN (SELECT rolname FROM pg_roles) \gexec
SELECT format('CREATE ROLE %I', login) FROM account WHERE login NOT IN (SELECT rolname FROM pg_roles) \gexec
SELECT format('GRANT headworks_clients, %I TO %I', owner, login),
       format('ALTER ROLE %I LOGIN %sREPLICATION PASSWORD %L', login, CASE WHEN NOT captures THEN 'NO' END, password),
       format('ALTER ROLE %I SET role = %L', login, owner)
    FROM account \gexec
COMMIT;

SELECT pg_terminate_backend(pid) FROM pg_stat_activity JOIN client ON usesysid = client.oid
    WHERE NOT rolcanlogin OR NOT has_database_privilege(usesysid, datid, 'CONNECT') OR usesysid IN (TABLE changed);
SQL

printenv ACCOUNTS | while read -r _ _ app access; do
    [ -z "$app" ] || [ -z "$access${EXTENSIONS:-}" ] || echo "app_$app"
done | sort -u | while read -r database; do
    psql -Xqw -v ON_ERROR_STOP=1 -v owner="$database" -c "SELECT pg_advisory_lock(1)" \
        -f "$(dirname "$0")/database.sql" "$database" >/dev/null
done
