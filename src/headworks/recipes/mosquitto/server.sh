# The commands of the mosquitto recipe.
set -eu
umask 077
cd "$DATA_DIR"

fail() {
    echo "$*" >&2
    exit 1
}

# Writes passwords.new with the administrator and the given lines of "USERNAME PASSWORD".
hash_passwords() {
    printf 'admin:%s\n' "$ADMIN_PASSWORD" >passwords.new
    printf '%s\n' "$@" | while read -r username password _; do
        [ -z "$username" ] || printf '%s:%s\n' "$username" "$password"
    done >>passwords.new
    mosquitto_passwd -U passwords.new
}

commit_passwords() {
    sync passwords.new
    mv passwords.new passwords
    sync .
}

# The broker handles signals in its single event loop, so it has done so when a later subscription completes.
signal() {
    pid=$(cat mosquitto.pid)
    [ "/proc/$pid/cwd" -ef . ] || fail "the broker is not running"
    kill "-$1" "$pid"
    check
}

# Creates the next directory for damaged files and prints its path. Only the newest three are kept.
damaged_directory() {
    mkdir -p damaged
    number=$(($(ls damaged | grep -x '[1-9][0-9]*' | sort -n | tail -n 1) + 1))
    rm -rf "damaged/$((number - 3))"
    mkdir "damaged/$number"
    echo "damaged/$number"
}

# Loads the database and prints the log. The broker then exits, because it cannot create its socket.
trial_start() {
    rm -rf trial
    mkdir trial
    ln -s ../mosquitto.db trial
    printf '%s\n' "user $(id -un)" 'persistence true' 'listener 0 missing/socket' >trial/mosquitto.conf
    (cd trial && exec mosquitto -c mosquitto.conf) 2>&1 || echo "exit status $?"
    rm -rf trial
}

# The broker refuses some damaged databases, crashes on others, and skips parts of the rest with only a warning.
set_aside_damage() {
    messages="format version|Couldn't open database|exit status 13[459]|Unsupported chunk|file is empty"
    case $(trial_start 2>&1 | grep -aoE "$messages" | sort -u) in
    *"format version"* | "") return 0 ;; # not damaged, but perhaps written by a newer version
    *"open database"* | *status* | *empty*) action=mv lost="all" ;;
    *) action=cp lost="some" ;;
    esac
    aside=$(damaged_directory)
    echo "damaged data was set aside in $aside; $lost sessions and messages are lost" >&2
    "$action" mosquitto.db "$aside"
}

run() {
    PATH=$(dirname "$(command -v mosquitto_passwd)")/../sbin:$PATH # the broker's location in a conda environment
    if [ -n "${HEADWORKS_DUMP:-}" ]; then
        cp "$HEADWORKS_DUMP" mosquitto.db
    elif [ -e mosquitto.db ]; then
        set_aside_damage
    fi
    hash_passwords
    [ ! -e passwords ] || LC_ALL=C sed -n '/^admin:/d; /^[^[:cntrl:]]*:\$[[:print:]]*$/p' passwords >>passwords.new
    commit_passwords
    mkdir -p clients
    printf '%s\n' "-h 127.0.0.1" "-p $PORT" "-u admin" "-P $ADMIN_PASSWORD" |
        tee clients/mosquitto_pub clients/mosquitto_rr >clients/mosquitto_sub
    cat >mosquitto.conf <<CONF
user $(id -un)
listener $PORT 127.0.0.1
allow_anonymous false
password_file passwords
persistence true
connection_messages false
log_timestamp false
log_type error
log_type warning
log_type notice
$CONFIG
CONF
    echo $$ >mosquitto.pid
    rm -f dropped
    unset ADMIN_PASSWORD EXTRA_ACCOUNTS
    exec mosquitto -c mosquitto.conf
}

check() { [ -s clients/mosquitto_sub ] && mosquitto_sub -E -t '$SYS/broker/version' >/dev/null; }

# Mosquitto logs only the first drop for each client, so the health check logs that drops continue.
health() {
    check
    dropped=$(mosquitto_sub -C 1 -W 2 -t '$SYS/broker/publish/messages/dropped' 2>/dev/null) || return 0
    [ "$dropped" != "$(cat dropped 2>/dev/null || echo 0)" ] || return 0
    [ "$dropped" = 0 ] || echo "$dropped messages were dropped since the start because a client's queue is full" \
        >>"/proc/$(cat mosquitto.pid)/fd/2" || return 0
    echo "$dropped" >dropped || :
}

# Reloads only after a change: a reload can crash Mosquitto 2.0 while MQTT 5 clients are offline, as after a restart.
accounts() {
    [ "$(accounts_digest)" != "$(cat accounts.sha256 2>/dev/null)" ] || return 0
    hash_passwords "$ACCOUNTS" "$EXTRA_ACCOUNTS"
    rm -f accounts.sha256
    commit_passwords
    signal HUP
    accounts_digest >accounts.sha256
}

accounts_digest() {
    { printf '%s\n' "$ADMIN_PASSWORD" "$ACCOUNTS" "$EXTRA_ACCOUNTS" && sed '/^admin:/d' passwords; } | sha256sum
}

# A successful save replaces the file. Keeping the old one open prevents the reuse of its inode.
dump() {
    exec 3</dev/null
    [ ! -e mosquitto.db ] || exec 3<mosquitto.db
    signal USR1
    [ ! mosquitto.db -ef /dev/fd/3 ] || fail "the broker could not save mosquitto.db; see its log"
    cat mosquitto.db
}

"$@"
