# Initializes the database cluster at the first start, then runs the server with the given options.
set -eu
umask 077

refuse() {
    echo "$*" >&2
    exit 78
}

if [ ! -e "$PGDATA" ]; then # the rename makes the initialization atomic
    rm -rf "$PGDATA.new"
    initdb -D "$PGDATA.new" -U postgres -A reject -E UTF8 --locale=C.UTF-8 --data-checksums >/dev/null
    echo "host all all 127.0.0.1/32 scram-sha-256" >"$PGDATA.new/pg_hba.conf"
    echo "password_encryption = scram-sha-256" >>"$PGDATA.new/postgresql.conf"
    sync "$PGDATA.new/pg_hba.conf" "$PGDATA.new/postgresql.conf"
    mv -T "$PGDATA.new" "$PGDATA"
    sync "$(dirname "$PGDATA")"
fi

[ -r "$PGDATA/PG_VERSION" ] || refuse "cannot read $PGDATA/PG_VERSION: check its owner, or restore a backup"
data_version=$(cat "$PGDATA/PG_VERSION")
server_version=$(postgres -V | sed -E 's/[^0-9]*([0-9]+).*/\1/')
[ "$server_version" = "$data_version" ] ||
    refuse "cannot start PostgreSQL $server_version on data of version $data_version"

[ -z "${LOCALE:-}" ] || { [ "$server_version" -ge 15 ] && ldd "$(command -v postgres)" | grep -q libicu; } ||
    refuse 'cannot use `locale`: this build of PostgreSQL lacks ICU locales; use version 17 or later, or remove the key'

# A restored snapshot (snapshot.sh) needs its label and whole WAL segments. Crash recovery does the rest.
if [ -e "$PGDATA/../snapshot-state" ]; then
    read -r _ _ segment_bytes label control <"$PGDATA/../snapshot-state"
    [ -z "$control" ] || echo "$control" | base64 -d | dd of="$PGDATA/global/pg_control" conv=notrunc status=none
    echo "$label" | base64 -d >"$PGDATA/backup_label"
    truncate -s "$segment_bytes" "$PGDATA"/pg_wal/????????????????????????
    sync -f "$PGDATA"
    rm "$PGDATA/../snapshot-state"
    sync "$PGDATA/.."
fi

# After a power cut, the recorded PID may belong to another unit. A real server works in its data directory.
old_pid=$(head -n 1 "$PGDATA/postmaster.pid" 2>/dev/null | tr -d -)
[ -z "$old_pid" ] || [ "/proc/$old_pid/cwd" -ef "$PGDATA" ] || export PG_GRANDPARENT_PID="$old_pid"

checksum=$(printenv PGPASSWORD | sha256sum)
if [ "$checksum" != "$(cat "$PGDATA/admin_password.sha256" 2>/dev/null)" ]; then
    printenv PGPASSWORD | sed "s/'/''/g; s/.*/ALTER ROLE postgres PASSWORD '&'/" |
        postgres --single -c exit_on_error=on -c log_min_error_statement=panic postgres >/dev/null
    echo "$checksum" >"$PGDATA/admin_password.sha256"
fi

[ -z "${PREPARE:-}" ] || exit 0 # member.py starts the server through Patroni

for option; do # `auto` is a quarter of the memory limit, or 128 MB
    shift
    [ "$option" != --shared_buffers=auto ] || option=--shared_buffers=$((${HEADWORKS_MEMORY_LIMIT:-536870912} / 4096))kB
    set -- "$@" "$option"
done

while IFS= read -r setting; do
    [ -z "$setting" ] || set -- "$@" -c "$setting"
done <<EOF
${SETTINGS:-}
EOF
[ -z "${SETTINGS:-}" ] || postgres -C port "$@" >/dev/null || refuse 'correct the `settings` of the service'

unset PGPASSWORD
exec postgres -h 127.0.0.1 -k "" "$@"
