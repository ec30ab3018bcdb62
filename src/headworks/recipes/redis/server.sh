# The commands of the redis and valkey recipes.
set -eu
umask 077
cd "$DATA_DIR"

cli() { "$FLAVOR-cli" -e -p "$PORT" "$@"; }
digest() { printf %s "$1" | sha256sum | cut -d ' ' -f 1; }

config() {
    # A rewrite of the append-only file forks the server, which can double its memory.
    if [ "$MAXMEMORY" = auto ]; then
        limit=${HEADWORKS_MEMORY_LIMIT:-0}
        MAXMEMORY=$((limit > 12000000 ? (limit - 10000000) / 2 : limit / 12))
    fi
    cat <<CONF
bind 127.0.0.1
port $PORT
aclfile users.acl
appendonly yes
save ""
repl-diskless-sync-delay 0
set-proc-title no
maxmemory $MAXMEMORY
$CONFIG
CONF
}

# Creates the next directory for damaged files and prints its path. Only the newest three are kept.
damaged_directory() {
    mkdir -p damaged
    number=$(($(ls damaged | grep -x '[1-9][0-9]*' | sort -n | tail -n 1) + 1))
    rm -rf "damaged/$((number - 3))"
    mkdir "damaged/$number"
    echo "damaged/$number"
}

# Loads the data without listening on a port, and prints the log. The server's checker also rejects some valid files.
trial_start() {
    { config && printf '%s\n' 'port 0' 'unixsocket trial.sock' 'logfile ""' 'loglevel notice'; } |
        sh -c 'echo $$ && exec "$0" -' "$FLAVOR-server" 2>&1 | {
        read -r pid
        while read -r line; do
            case $line in *eady\ to\ accept*) kill -KILL "$pid" ;; *) printf '%s\n' "$line" ;; esac
        done
    }
    rm -f trial.sock
}

# Acts only on errors that mean damage. A wrong setting or data of a newer version must leave the files alone.
set_aside_damage() {
    damage='Bad file format|Unexpected end of file|FATAL AOF MANIFEST|AOF file .* doesn.t exist'
    damage="$damage|Short read or OOM|Wrong RDB checksum|Internal error in RDB"
    error=$(trial_start 2>/dev/null | grep -aE "$damage") || return 0
    printf '%s\n' "$error" >&2
    newest=$(sed -n 's/^file \([^ ]*\) .*type i.*/\1/p' appendonlydir/*.manifest | tail -n 1)
    aside=$(damaged_directory)
    case $error in
    *"append only file ${newest:-none}"*)
        cp "appendonlydir/$newest" "$aside" && sync -f "$aside" || { rm -r "$aside" && exit 1; }
        echo "damaged data was set aside in $aside; writes after the damaged part are lost" >&2
        echo y | "$FLAVOR-check-aof" --fix "appendonlydir/$newest" >&2
        ;;
    *)
        echo "damaged data was set aside in $aside; all keys are lost" >&2
        mv appendonlydir "$aside"
        ;;
    esac
}

run() {
    # An RDB snapshot is a valid append-only file. The server would ignore it under the name dump.rdb.
    [ -z "${HEADWORKS_DUMP:-}" ] || cp "$HEADWORKS_DUMP" appendonly.aof
    {
        echo "user default on #$(digest "$REDISCLI_AUTH") ~* &* +@all"
        [ ! -e users.acl ] || LC_ALL=C sed -n '/^user default /d; /^user [[:print:]]*$/p' users.acl
    } >users.new
    sync users.new
    mv users.new users.acl
    unset REDISCLI_AUTH
    if [ -e starting ] && [ -d appendonlydir ] && [ -z "${HEADWORKS_DUMP:-}" ]; then # the previous start failed
        set_aside_damage
    fi
    : >starting
    exec "$FLAVOR-server" - <<CONF
$(config)
CONF
}

# Includes stderr: another server on this port may reject the login and still respond to PING.
ready() { [ "$(cli ping 2>&1)" = PONG ] && rm -f starting; }

# Unlike PING, this succeeds on a full disk, which a restart would not repair.
health() { cli time >/dev/null; }

# The client needs a file that it can truncate: on stdout, it leaves an end marker that makes the dump unloadable.
dump() {
    exec 3<>"dump.$$"
    rm "dump.$$"
    cli --rdb /dev/fd/3 >&2
    cat <&3
}

# ACL LOAD would disconnect every client of Redis 7.0.
accounts() {
    existing=$(cli acl users)
    printenv ACCOUNTS | while read -r username password _; do
        [ -n "$username" ] || continue
        printf '#%s' "$(digest "$password")" | cli -x acl setuser "$username" reset on '~*' '&*' +@all -@admin
    done
    echo "$existing" | while read -r username; do
        [ "$username" != default ] || continue
        printenv ACCOUNTS | cut -d ' ' -f 1 | grep -qxF -- "$username" || cli acl deluser "$username"
    done
    cli acl save
}

"$@"
