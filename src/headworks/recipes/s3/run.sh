# Runs all SeaweedFS components in one process. volumes/ holds the content of the objects and filer/ their metadata;
# run/ is recreated at every start.
set -eu
umask 077
cd "$DATA_DIR"

# The server leaves sockets at these fixed paths, and cannot start unless it can replace them.
for option; do
    case $option in -*.port.grpc=*)
        socket=/tmp/seaweedfs${option%%.*}-grpc-${option#*=}.sock
        if [ -e "$socket" ] && [ ! -O "$socket" ]; then
            echo "cannot replace $socket, which belongs to another user; remove it, or set another port" >&2
            exit 78
        fi
        (trap : TERM; sleep infinity || rm -f "$socket") 2>/dev/null & # receives SIGTERM once the server has exited
        ;;
    esac
done

if [ -n "${HEADWORKS_DUMP:-}" ]; then
    tar -xf "$HEADWORKS_DUMP"
    while read -r size file; do truncate -s "$size" "$file"; done <sizes
    rm sizes
fi
boot_id=$(cat /proc/sys/kernel/random/boot_id)
if [ -e run/unsynced ] && [ "$(cat run/unsynced)" != "$boot_id" ]; then
    echo "recent uploads may be lost, because the machine went down before they were synced" >&2
fi
for index in volumes/*.cpx; do # an interrupted vacuum has replaced a volume, but not yet its index
    [ ! -e "$index" ] || [ -e "${index%x}d" ] || mv "$index" "${index%cpx}idx"
done
rm -rf run snapshot
mkdir -p run volumes filer

# SeaweedFS never syncs an upload, but the kernel syncs each write to a file with the S attribute. Not every file
# system passes it on to new files.
sync_writes() {
    chattr -R +S volumes filer && : >filer/probe && lsattr filer/probe | cut -d ' ' -f 1 | grep -q S
}
[ "${FSYNC:-true}" != false ] || chattr -R -S volumes filer 2>/dev/null || :
if [ "${FSYNC:-true}" = false ] || ! sync_writes 2>/dev/null; then
    echo "uploads are acknowledged before they are synced" >&2
    echo "$boot_id" >run/unsynced
    sync run/unsynced run
    ( # receives SIGTERM once the server has exited
        trap : TERM
        sleep infinity || trap '' TERM
        sync -f .
        rm run/unsynced
        sync run
    ) 2>/dev/null &
fi
rm -f filer/probe
sync .
cd run

# The internal ports bypass S3 authentication, so all of them require this certificate from their clients.
openssl req -x509 -config /dev/null -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 36500 \
    -subj /CN=seaweedfs -addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out cert.pem
for section in grpc grpc.master grpc.volume grpc.filer grpc.s3 grpc.client \
    https.master https.volume https.filer https.client; do
    printf '%s\n' "[$section]" 'enabled = true' 'ca = "cert.pem"' 'cert = "cert.pem"' 'key = "key.pem"'
done >security.toml
printf '%s\n' '[leveldb2]' 'enabled = true' 'dir = "../filer"' >filer.toml
printf '%s\n' '[master.volume_growth]' 'copy_1 = 1' >master.toml

echo $$ >weed.pid
exec weed -logtostderr server -ip=127.0.0.1 -ip.bind=127.0.0.1 -dir=../volumes \
    -master.dir=. -master.peers=none -master.telemetry=false -master.volumeSizeLimitMB=1024 \
    -volume.max=10000 -volume.preStopSeconds=0 -filer.localSocket=filer.sock \
    -s3 -s3.localSocket=s3.sock -s3.port.iceberg=0 -s3.iam=false -s3.allowDeleteBucketNotEmpty=false "$@"
