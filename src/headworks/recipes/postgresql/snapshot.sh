# The snapshot protocol of `data.snapshot.command`, translated into SQL for one session.
#
# A replication slot retains the WAL from the start of the base copy. The mark is the position up to which the WAL is
# flushed, so a restored server recovers as after a crash at that moment. The state of a base is
# "SLOT_POSITION START_POSITION SEGMENT_BYTES LABEL [CONTROL]"; run.sh reads it after a restore. CONTROL is the control
# file of a standby, which must be newer than all other files. A base is valid only within one timeline.
set -eu
export PGOPTIONS="-c statement_timeout=0 -c idle_session_timeout=0 -c client_min_messages=error"

POSITION="CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
    ELSE pg_current_wal_flush_lsn() END"
TIMELINE="(SELECT max(left(name, 8)) FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{8}')"
BASE_TIMELINE="upper(lpad(to_hex(substring(convert_from(decode(:'label', 'base64'), 'UTF8')
    FROM 'START TIMELINE: ([0-9]+)')::int), 8, '0'))"

# A standby that has lost its primary lacks recent commits.
check_streaming() {
    cat <<'SQL'
DO $$ BEGIN
    IF pg_is_in_recovery() AND NOT EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming') THEN
        RAISE 'the standby does not stream from the primary';
    END IF;
END $$;
SQL
}

begin() {
    check_streaming
    if [ "$1" = keep ]; then
        printf '%s\n' "SELECT 'headworks_backup' AS slot, false AS temporary \\gset"
    else
        printf '%s\n' "SELECT 'headworks_backup_' || pg_backend_pid() AS slot, true AS temporary \\gset"
    fi
    cat <<'SQL'
DO $$ BEGIN
    IF EXISTS (SELECT FROM pg_tablespace WHERE pg_tablespace_location(oid) <> '') THEN
        RAISE 'snapshots do not support tablespaces';
    END IF;
END $$;
SELECT count(pg_drop_replication_slot(slot_name)) FROM pg_replication_slots WHERE slot_name = :'slot' \gset
SELECT lsn AS retained FROM pg_create_physical_replication_slot(:'slot', true, :'temporary') \gset
SELECT pg_backup_start('headworks', true) AS start \gset
SELECT 'ok';
SQL
}

end() {
    cat <<'SQL'
SELECT translate(encode(pg_read_binary_file('global/pg_control', 0, 512), 'base64'), E'\n', '') AS control \gset
SELECT translate(encode(convert_to(labelfile, 'UTF8'), 'base64'), E'\n', '') AS label FROM pg_backup_stop(false) \gset
SELECT concat_ws(' ', 'ok', :'retained', :'start', pg_size_bytes(current_setting('wal_segment_size')), :'label',
                 CASE WHEN pg_is_in_recovery() THEN :'control' END);
SQL
}

# A base is replaced once its WAL reaches half the size of the data, or half of what the slot may retain.
resume() {
    printf '%s\n' '\set slot headworks_backup' "\\set retained $1" "\\set start $2" "\\set label $3"
    check_streaming
    cat <<SQL
SELECT CASE WHEN EXISTS (
    SELECT FROM pg_replication_slots
    WHERE slot_name = :'slot' AND restart_lsn = :'retained' AND wal_status IN ('reserved', 'extended')
        AND $TIMELINE = $BASE_TIMELINE AND $POSITION - restart_lsn < least(
            safe_wal_size, greatest(64 << 20, (SELECT sum(pg_database_size(oid)) / 2 FROM pg_database)))
) AND NOT EXISTS (SELECT FROM pg_tablespace WHERE pg_tablespace_location(oid) <> '')
THEN 'ok' ELSE 'ok stale' END;
SQL
}

mark() { printf '%s\n' "SELECT $POSITION AS mark \\gset" "SELECT 'ok';"; }

log() {
    printf '%s\n' "SELECT $TIMELINE AS timeline, $TIMELINE <> $BASE_TIMELINE AS has_changed \\gset"
    cat <<'SQL'
\if :has_changed
DO $$ BEGIN RAISE 'the primary changed during the backup'; END $$;
\endif
SELECT pg_size_bytes(current_setting('wal_segment_size')) AS size \gset
SELECT 'ok ' || string_agg(file, ' ') FROM (
    SELECT format('pgdata/pg_wal/%s%s%s:%s', :'timeline',
                  upper(lpad(to_hex(div(segment, 4294967296 / :size)::bigint), 8, '0')),
                  upper(lpad(to_hex(mod(segment, 4294967296 / :size)::bigint), 8, '0')),
                  least(:size, :'mark'::pg_lsn - '0/0' - segment * :size))
    FROM generate_series(div(:'start'::pg_lsn - '0/0', :size), div(:'mark'::pg_lsn - '0/1', :size)) AS segment
    UNION ALL SELECT 'pgdata/pg_wal/' || name FROM pg_ls_waldir() WHERE name LIKE '%.history'
    UNION ALL SELECT 'pgdata/' || name FROM pg_ls_dir('.') AS name
        WHERE name ~ '^(postgresql[a-z._-]*|pg_hba|pg_ident)\.conf$'
) AS files (file);
SQL
}

while read -r request first second _ label _; do
    case $request in
    begin | end | resume | mark | log) "$request" "$first" "$second" "$label" ;;
    *) exit 1 ;;
    esac
done | { psql -XAqtw -v ON_ERROR_STOP=1 postgres || echo failed; }
