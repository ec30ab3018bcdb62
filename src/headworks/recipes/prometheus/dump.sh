# Writes the database to stdout as a tar archive. The snapshot API is not used, because enabling it would also let
# every client delete series.
#
# Blocks are immutable and the write-ahead log is append-only, so hard links are a consistent snapshot unless a
# compaction changes the set of files meanwhile. The server rebuilds chunks_head from the log.
set -eu
umask 077
cd "$DATA_DIR"
exec 9<.
flock 9
trap 'rm -rf snapshot' EXIT

for _ in $(seq 30); do
    rm -rf snapshot
    mkdir snapshot
    if before=$(ls -R tsdb) && cp -al tsdb snapshot && [ "$before" = "$(ls -R tsdb)" ]; then
        # Status 1: the log grew while it was read.
        tar -cf - -C snapshot --exclude=chunks_head --exclude='*.tmp*' --exclude=queries.active tsdb || [ $? = 1 ]
        exit
    fi
    sleep 1
done
echo "cannot take a consistent snapshot of $DATA_DIR/tsdb" >&2
exit 1
