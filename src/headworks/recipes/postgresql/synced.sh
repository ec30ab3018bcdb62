# Succeeds on a primary that can acknowledge commits, and on a standby that streams from the primary.
# $1 is the member's port. The reason for a failure goes to stdout.
case $PGPORT in *,*) ;; *) exec psql -Xqw -c "" ;; esac
# The administrator's password may be in the middle of a rotation.
export PGUSER=headworks_patroni PGPASSWORD="$(cat "$PGDATA/../patroni-password" 2>/dev/null)"
name=$(printenv MEMBERS | awk '$1 == ENVIRON["MEMBER_ID"] { print $2 "-" $1 }')
problem=$(psql -XAtw -v ON_ERROR_STOP=1 -v port="$1" -v name="$name" postgres 2>/dev/null <<'SQL'
SELECT CASE WHEN inet_server_port() = :port THEN
    CASE WHEN NOT EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync')
              OR current_setting('synchronous_standby_names') = '*' -- Patroni has not chosen one yet
         THEN 'the primary has no synchronous standby, so commits wait' END
    WHEN NOT EXISTS (SELECT FROM pg_stat_replication WHERE application_name = :'name' AND state = 'streaming')
    THEN 'the standby does not stream from the primary' END;
SQL
) || problem="no primary is reachable"
printf %s "$problem"
[ -z "$problem" ]
