# The commands of the mosquitto recipe.
set -eu
umask 077
cd "$DATA_DIR"
SAVED_BYTES_PER_S=500000

fail() {
    echo "$*" >&2
    exit 1
}

# Writes passwords.new with the administrator and the given lines of "USERNAME PASSWORD".
hash_passwords() {
    case $ADMIN_PASSWORD in
    "" | *[:[:space:]]*) fail "cannot use the admin password: it must not be empty or contain spaces or colons" ;;
    esac
    printf 'admin:%s\n' "$ADMIN_PASSWORD" >passwords.new
    printf '%s\n' "$@" | while read -r username password _; do
        [ -z "$username" ] || printf '%s:%s\n' "$username" "$password"
    done >>passwords.new
    mosquitto_passwd -U passwords.new
}

check_extra_accounts() {
    printf '%s\n' "$EXTRA_ACCOUNTS" | while read -r username password; do
        case $username/$password in
        /) ;;
        *:* | *[[:space:]]*) fail "cannot create the account ${username%%:*}: spaces and colons are not allowed" ;;
        *) [ -n "$password" ] || fail "cannot create an account: write USERNAME PASSWORD in EXTRA_ACCOUNTS" ;;
        esac
    done
}

commit_passwords() {
    sync passwords.new
    mv passwords.new passwords
    sync .
}

# The broker discards forbidden messages silently, so an account without a rule is an error instead of having no topics.
check_account_topics() {
    printf '%s\n' "$ACCOUNT_TOPICS" | while read -r username rule; do
        [ -n "$username" ] || continue
        has_account "$EXTRA_ACCOUNTS" "$username" || fail "cannot restrict $username: it is not in EXTRA_ACCOUNTS"
        [ -n "$rule" ] || fail "cannot restrict $username: write USERNAME FILTER"
    done
    printf '%s\n' "$EXTRA_ACCOUNTS" | while read -r username password; do
        [ -z "$password" ] || has_account "$ACCOUNT_TOPICS" "$username" ||
            fail "the account ${username%%:*} has no topics: add USERNAME FILTER to ACCOUNT_TOPICS, with # for all"
    done
}

# An access control list prevents reloads, so there is none if every account may use all topics.
has_restrictions() { printf '%s\n' "$ACCOUNT_TOPICS" | grep -qvE '^\s*(\S+\s+#\s*)?$'; }

# Prints the access control list. The administrator and bound units may use all topics.
access_list() {
    printf '%s\n' "$ACCOUNT_TOPICS" | while read -r username rule; do
        [ -z "$username" ] || printf 'user %s\ntopic %s\n' "$username" "$rule"
    done
    cut -d : -f 1 passwords | while read -r username; do
        has_account "$ACCOUNT_TOPICS" "$username" || printf '%s\n' "user $username" 'topic #' 'topic $SYS/#'
    done
}

has_account() { printf '%s\n' "$1" | while read -r first _; do printf '%s\n' "$first"; done | grep -qxF -e "$2"; }

# The broker handles signals in its single event loop, so it has done so when a later subscription completes.
signal() {
    pid=$(broker_pid)
    kill "-$1" "$pid"
    check
}

broker_pid() {
    [ "/proc/$(cat mosquitto.pid)/cwd" -ef . ] || fail "the broker is not running"
    cat mosquitto.pid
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
    # Mosquitto 2.1 ignores a symbolic link, and saves as it exits.
    # A save replaces the file, so a hard link will do if there is no space for a copy.
    cp mosquitto.db trial || ln -f mosquitto.db trial || echo "the database cannot be copied"
    printf '%s\n' "user $(id -un)" 'persistence true' 'listener 0 missing/socket' >trial/mosquitto.conf
    (cd trial && exec mosquitto -c mosquitto.conf) 2>&1 || echo "exit status $?"
    rm -rf trial
}

# The broker refuses some damaged databases, crashes on others, and skips parts of the rest with only a warning.
set_aside_damage() {
    messages="format version [0-9-]+|Couldn't open database|exit status 13[459]|Unsupported chunk|file is empty"
    # Once the broker opens its socket, it has loaded the database. Mosquitto 2.1 can then crash while it exits.
    findings=$(trial_start 2>&1 | LC_ALL=C sed '\|missing/socket|,$d' | grep -aoE "$messages|cannot be copied" | sort -u)
    case $findings in
    *"cannot be copied"*) fail "cannot check mosquitto.db for damage: the disk is full or read-only" ;;
    "") return 0 ;;
    *"format version"*) # perhaps written by a newer version; Mosquitto 2.1 would overwrite it as it fails
        fail "cannot load mosquitto.db: unsupported $(echo "$findings" | grep 'format version')"
        ;;
    *"open database"* | *status* | *empty*) action=mv lost="all" ;;
    *) action=cp lost="some" ;;
    esac
    aside=$(damaged_directory)
    echo "damaged data was set aside in $aside; $lost sessions and messages are lost" >&2
    "$action" mosquitto.db "$aside"
}

format_time() { date -d "@$1" '+%F %T %Z'; }
now() { format_time "$(date +%s)"; }

# Changes with each save, because a save replaces the file.
database_stamp() { stat -c '%i %y' mosquitto.db 2>/dev/null || :; }

# The file `started` holds the stamp of the database that the latest broker has loaded.
has_saved() { [ -e mosquitto.db ] && [ "$(database_stamp)" != "$(cat started)" ]; }

# The time since which the latest broker has kept its changes only in memory.
unsaved_since() {
    if has_saved; then format_time "$(stat -c %Y mosquitto.db)"; else format_time "$(stat -c %Y started)"; fi
}

# Byte 39 of the database is 1 if Mosquitto wrote it while shutting down.
report_unclean_end() {
    [ -e started ] || return 0
    if has_saved && [ "$(od -An -tu1 -j39 -N1 mosquitto.db 2>/dev/null | tr -d ' ')" = 1 ]; then return 0; fi
    echo "messages acknowledged between $(unsaved_since) and $(now) may be lost: the broker ended without saving" >&2
}

is_configured() { printf '%s\n' "$CONFIG" | grep -qE "^ *($1)"; }

record_start() {
    if is_configured 'persistence +false'; then
        rm -f started
        return
    fi
    database_stamp >started.new
    sync started.new
    mv started.new started
    sync .
}

run() {
    PATH=$(dirname "$(command -v mosquitto_passwd)")/../sbin:$PATH # the broker's location in a conda environment
    if [ -n "${HEADWORKS_DUMP:-}" ]; then
        cp "$HEADWORKS_DUMP" mosquitto.db
    else
        report_unclean_end
        [ ! -e mosquitto.db ] || set_aside_damage
    fi
    check_account_topics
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
queue_qos0_messages true
log_timestamp false
log_type error
log_type warning
log_type notice
sys_interval 2
$(! has_restrictions || echo acl_file acl)
$CONFIG
CONF
    ! has_restrictions || access_list >acl
    rm -f dropped received restart log
    unset ADMIN_PASSWORD EXTRA_ACCOUNTS
    mkfifo log
    filter_log <log >&2 &
    exec 2>log
    rm log
    ! has_restrictions || run_without_reloads
    echo $$ >mosquitto.pid
    record_start
    exec mosquitto -c mosquitto.conf
}

# Mosquitto logs an oversized message only if it also logs every connection, including those of the health check.
# Only lines that are known to be harmless are removed. Those about a loss get its time range.
filter_log() {
    set +e
    trap '' HUP INT TERM
    first_drop="" has_served=""
    if is_configured 'connection_messages|log_dest|log_type +none'; then has_served=unknown; fi
    while IFS= read -r line; do
        case $line in
        "New connection from "* | "New client connected from "*) has_served=1 && continue ;;
        "Client "*" disconnected." | "Client "*" closed its connection.") continue ;;
        "Client "*" disconnected: connection closed by client." | "Client "*" negotiated "*" cipher "*) continue ;;
        "Client keepalived-check "*"not authorised." | "Client <unknown> disconnected, not authorised.") continue ;;
        "Outgoing messages are being dropped "* | [0-9]*" messages were dropped "*)
            first_drop=${first_drop:-$(now)}
            line="${line%.} (between $first_drop and $(now))"
            ;;
        "Error saving in-memory"* | "Error during saving"* | "Error: No space left"* | "Error: Read-only file"* | \
            "Error: Disk quota"* | "Error: Input/output"* | "Error: Is a directory"* | "Error: Permission denied"*)
            [ -z "$has_served" ] || line="$line
messages acknowledged between $(unsaved_since) and $(now) may be lost: the broker cannot save them"
            ;;
        esac
        printf '%s\n' "$line"
    done
    [ -n "$has_served" ] || rm -f started # a broker without clients has lost nothing
}

# Restarts the broker instead. With an access control list, a reload makes Mosquitto 2.0 silently discard the messages
# for sessions whose clients have not connected since its start.
run_without_reloads() {
    trap ': >restart; kill "$broker" || :' HUP
    trap 'is_stopping=1; kill "$broker" || :' INT TERM
    is_stopping=""
    while :; do
        record_start
        mosquitto -c mosquitto.conf &
        broker=$!
        echo "$broker" >mosquitto.pid
        rm -f restart
        status=0
        wait "$broker" || status=$?
        while [ -e "/proc/$broker" ]; do # a trap has interrupted the wait
            wait "$broker" && status=0 || status=$?
        done
        [ -e restart ] && [ -z "$is_stopping" ] || exit "$status"
        report_unclean_end
    done
}

restart() {
    access_list >acl.new
    mv acl.new acl
    pid=$(broker_pid)
    : >restart
    kill "$pid"
    for _ in $(seq 600); do
        [ -e restart ] || ! check 2>/dev/null || return 0
        sleep 0.2
    done
    fail "the broker has not restarted; see its log"
}

check() { [ -s clients/mosquitto_sub ] && mosquitto_sub -E -t '$SYS/broker/version' >/dev/null; }

health() {
    check
    statistics=$(mosquitto_sub -v -C 4 -W 2 -t '$SYS/broker/store/messages/count' -t '$SYS/broker/retained messages/count' \
        -t '$SYS/broker/publish/messages/received' -t '$SYS/broker/publish/messages/dropped' 2>/dev/null) || :
    save_queues || :
    report_drops
}

statistic() { printf '%s\n' "$statistics" | sed -n "s|^.SYS/broker/$1 \([0-9]*\)\$|\1|p" | tail -n 1 | grep .; }

# The broker can save only at a fixed interval, even when it is idle, or after a fixed number of changes.
# Each save rewrites the whole database, so larger ones are saved less often.
save_queues() {
    stored=$(statistic store/messages/count) && retained=$(statistic 'retained messages/count') || return 0
    received=$(statistic publish/messages/received) || return 0
    [ "$stored" -gt "$retained" ] && [ "$received" != "$(cat received 2>/dev/null)" ] || return 0
    if [ -e mosquitto.db ]; then
        age_s=$(($(date +%s) - $(stat -c %Y mosquitto.db)))
        [ "$age_s" -lt 0 ] || [ "$(stat -c %s mosquitto.db)" -le $((age_s * SAVED_BYTES_PER_S)) ] || return 0
    fi
    pid=$(broker_pid) && kill -USR1 "$pid" && echo "$received" >received
}

# Mosquitto logs only the first drop for each client, so the health check logs that drops continue.
report_drops() {
    dropped=$(statistic publish/messages/dropped) || return 0
    [ "$dropped" != "$(cat dropped 2>/dev/null || echo 0)" ] || return 0
    [ "$dropped" = 0 ] || echo "$dropped messages were dropped since the start because a client's queue is full" \
        >>"/proc/$(cat mosquitto.pid)/fd/2" || return 0
    echo "$dropped" >dropped || :
}

# Reloads only after a change: a reload can crash Mosquitto 2.0 while MQTT 5 clients are offline, as after a restart.
accounts() {
    [ "$(accounts_digest)" != "$(cat accounts.sha256 2>/dev/null)" ] || return 0
    check_extra_accounts
    check_account_topics
    hash_passwords "$ACCOUNTS" "$EXTRA_ACCOUNTS"
    rm -f accounts.sha256
    commit_passwords
    if has_restrictions; then restart; else signal HUP; fi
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
