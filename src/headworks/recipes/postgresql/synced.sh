# Succeeds on a primary that can acknowledge commits, and on a standby that streams from the primary. Also repairs
# standbys. $1 is the member's port, and $PGPORT leads to the primary. The reason for a failure goes to stdout.
[ "$(printenv MEMBERS | wc -l)" -gt 1 ] || exec psql -Xqw -c ""
# The administrator's password may be in the middle of a rotation.
export PGUSER=headworks_patroni PGPASSWORD="$(cat "$PGDATA/../patroni-password" 2>/dev/null)"
export PGDATABASE=postgres PGCONNECT_TIMEOUT=5
name=$(printenv MEMBERS | awk '$1 == ENVIRON["MEMBER_ID"] { print $2 "-" $1 }')

fail() {
    printf %s "$1"
    exit 1
}

# A standby that has replayed all WAL that it can get is `starved`.
own=$(PGTARGETSESSIONATTRS=any psql -XAqtw -F ' ' -v ON_ERROR_STOP=1 -p "$1" 2>/dev/null <<'SQL'
-- The failover slots of a former primary would block their synchronization from the new one.
SELECT count(pg_drop_replication_slot(slot_name)) FROM pg_replication_slots slot
    WHERE pg_is_in_recovery() AND NOT active AND starts_with(slot_name, 'headworks_capture_')
    AND to_jsonb(slot) @> '{"synced": false}' \g /dev/null
SELECT CASE WHEN NOT pg_is_in_recovery() THEN 'primary'
    WHEN EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming') THEN 'streaming'
    WHEN EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'RecoveryRetrieveRetryInterval') THEN 'starved'
    ELSE 'replaying' END, coalesce(pg_last_wal_replay_lsn(), '0/1');
SQL
) || own="stopped 0/1"

problem=$(psql -XAtw -v ON_ERROR_STOP=1 -v port="$1" -v name="$name" -v state="${own% *}" -v lsn="${own#* }" \
    2>/dev/null <<'SQL'
SELECT CASE WHEN inet_server_port() = :port THEN
    CASE WHEN NOT EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync')
              OR current_setting('synchronous_standby_names') = '*' -- a Patroni 4 that still runs has chosen none yet
         THEN 'the primary has no synchronous standby, so commits wait' END
    WHEN :'state' = 'starved' AND substr(pg_walfile_name(:'lsn'::pg_lsn + 1), 9) COLLATE "C"
        < (SELECT min(substr(name, 9) COLLATE "C") FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$')
    THEN 'lost'
    WHEN :'state' <> 'streaming'
        OR NOT EXISTS (SELECT FROM pg_stat_replication WHERE application_name = :'name' AND state = 'streaming')
    THEN 'the standby does not stream from the primary' END;
SQL
) || fail "no primary is reachable"
if [ "$problem" = lost ]; then
    lost="the primary no longer has the WAL that the standby needs"
    error=$(python -S "$(dirname "$0")/member.py" copy_again 2>&1) || fail "$lost, and copying failed: $error"
    fail "$lost; copying the data again"
fi
# An interrupted copy or deletion leaves no control file, and Patroni would wait forever. It refuses this during a copy.
if [ -n "$problem" ] && [ -d "$PGDATA" ] && [ ! -e "$PGDATA/global/pg_control" ]; then
    python -S "$(dirname "$0")/member.py" copy_again 2>/dev/null
    fail "the standby has no complete copy of the data yet"
fi
[ -z "$problem" ] || fail "$problem"
