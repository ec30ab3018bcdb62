# The snapshot protocol of `data.snapshot.command`, translated into SQL for one session.
#
# A replication slot retains the WAL from the start of the base copy. The mark is the position up to which the WAL is
# flushed, so a restored server recovers as after a crash at that moment. The state of a base is
# "SLOT_POSITION START_POSITION SEGMENT_BYTES LABEL"; run.sh reads it after a restore.
set -eu
export PGOPTIONS="-c statement_timeout=0 -c idle_session_timeout=0 -c client_min_messages=error"

begin() {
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
SELECT concat_ws(' ', 'ok', :'retained', :'start', pg_size_bytes(current_setting('wal_segment_size')),
                 translate(encode(convert_to(labelfile, 'UTF8'), 'base64'), E'\n', ''))
    FROM pg_backup_stop(false);
SQL
}

# A base is replaced once its WAL reaches half the size of the data, or half of what the slot may retain.
resume() {
    printf '%s\n' '\set slot headworks_backup' "\\set retained $1" "\\set start $2"
    cat <<'SQL'
SELECT CASE WHEN EXISTS (
    SELECT FROM pg_replication_slots
    WHERE slot_name = :'slot' AND restart_lsn = :'retained' AND wal_status IN ('reserved', 'extended')
        AND pg_current_wal_lsn() - restart_lsn < least(
            safe_wal_size, greatest(64 << 20, (SELECT sum(pg_database_size(oid)) / 2 FROM pg_database)))
) AND NOT EXISTS (SELECT FROM pg_tablespace WHERE pg_tablespace_location(oid) <> '')
THEN 'ok' ELSE 'ok stale' END;
SQL
}

mark() { printf '%s\n' 'SELECT pg_current_wal_flush_lsn() AS mark \gset' "SELECT 'ok';"; }

log() {
    cat <<'SQL'
SELECT pg_size_bytes(current_setting('wal_segment_size')) AS size \gset
SELECT 'ok ' || string_agg(file, ' ') FROM (
    SELECT format('pgdata/pg_wal/%s:%s', pg_walfile_name('0/1'::pg_lsn + segment * :size),
                  least(:size, :'mark'::pg_lsn - '0/0' - segment * :size))
    FROM generate_series(div(:'start'::pg_lsn - '0/0', :size), div(:'mark'::pg_lsn - '0/1', :size)) AS segment
    UNION ALL SELECT 'pgdata/pg_wal/' || name FROM pg_ls_waldir() WHERE name LIKE '%.history'
    UNION ALL SELECT 'pgdata/' || name FROM pg_ls_dir('.') AS name
        WHERE name ~ '^(postgresql[a-z._-]*|pg_hba|pg_ident)\.conf$'
) AS files (file);
SQL
}

while read -r request first second _; do
    case $request in
    begin | end | resume | mark | log) "$request" "$first" "$second" ;;
    *) exit 1 ;;
    esac
done | { psql -XAqtw -v ON_ERROR_STOP=1 postgres || echo failed; }
