#!/bin/sh
# Makes this machine a node of a Headworks platform. For Debian 12, Ubuntu 24.04 and newer.
#
#     sudo ./boot.sh [FOLDER]       the first node; FOLDER has the platform.yaml to start (default: /etc/headworks)
#     sudo ./boot.sh --join WORD    each further node: the first one prints this line. `-` reads WORD from the input
#
#     --address HOST    where other nodes reach this machine, if that is not its own address
#     --ssh             install sshd and git, too; if sshd is there, port 443 also leads to it
#     --node NAME, --label NAME=VALUE and other options of `hw node invite` and `hw node join`, after those above
#
# Each step looks first whether it is done, so this can be repeated at any time, also after it was interrupted. Headworks
# comes from the folder `wheels` beside this file, or else from the clone that this file is in. Without internet the
# folder `debs` has the packages that the machine lacks. A node has all of this for the next one, in /opt/headworks.
set -eu
umask 022
unset HEADWORKS_HOME HEADWORKS_NODE

here=$(dirname -- "$(readlink -f -- "$0")")
place=/opt/headworks      # the program, and what the next machine needs
home=/var/lib/headworks   # the data of the platform
user=headworks
packages="python3 python3-venv nginx libnginx-mod-stream"
extras="avro,kafka,postgresql,redis,zookeeper"  # the clients of all engines

say() { printf '%s\n' "$@"; }
die() { printf 'boot.sh: %s\n' "$*" >&2; exit 1; }
hw() { "$place/env/bin/hw" --home "$home" "$@"; }

missing() {  # which packages
    for package in $packages; do
        [ "$(dpkg-query -Wf '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || printf ' %s' "$package"
    done
}

install_packages() {
    if [ -n "$(missing)" ]; then
        say "installing the packages$(missing) ..."
        export DEBIAN_FRONTEND=noninteractive
        # The package of nginx would serve port 80 at once. Who wants that calls `systemctl enable --now nginx`.
        command -v nginx >/dev/null || systemctl mask --quiet nginx 2>/dev/null
        dpkg --configure -a >/dev/null || :  # after an interrupted installation
        [ ! -d "$here/debs" ] || dpkg --refuse-downgrade --skip-same-version -i "$here"/debs/*.deb >/dev/null 2>&1 || :
    fi
    if [ -n "$(missing)" ]; then
        mkdir -p "$place/debs"
        apt-get -qq update
        # shellcheck disable=SC2046  # words
        apt-get -qq -o DPkg::Lock::Timeout=600 -o Dir::Cache::Archives="$place/debs" --no-install-recommends \
            install $(missing) >/dev/null
    fi
    if [ "$(systemctl is-enabled nginx 2>/dev/null)" = masked ]; then
        systemctl unmask --quiet nginx
        systemctl disable --quiet nginx
    fi
    python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' ||
        die "cannot use $(python3 -V): Headworks needs 3.11, which Debian 12 and Ubuntu 24.04 have"
    say "packages: $packages"
}

make_user() {
    id "$user" >/dev/null 2>&1 || useradd --system --user-group --home-dir "$home" --shell /bin/bash "$user"
    [ -d "$home" ] || install -d -m 700 -o "$user" -g "$user" "$home"
    say "user: $user, with the data of the platform in $home"
}

source_files() {  # what Headworks is installed from
    if [ -d "$here/wheels" ]; then
        find "$here/wheels" -name '*.whl'
    else
        find "$here/pyproject.toml" "$here/src" "$here/examples" "$here/schemas" -type f ! -name '*.pyc'
    fi
}

fetch_wheels() {  # a client that is not to be had for this processor leaves out no other
    $pip wheel --wheel-dir "$wheels" "${here}[$extras]" 2>/dev/null && return
    $pip wheel --wheel-dir "$wheels" "$here"
    for extra in $(say "$extras" | tr , ' '); do
        $pip wheel --wheel-dir "$wheels" --find-links "$wheels" "$(say "$wheels"/headworks-*.whl)[$extra]" || :
    done
}

tell_clients() {
    lacking=''
    for client in avro:fastavro kafka:confluent_kafka postgresql:psycopg redis:redis zookeeper:kazoo.client; do
        "$place/env/bin/python" -Ic "import ${client#*:}" 2>/dev/null || lacking="$lacking ${client%:*}"
    done
    if [ -z "$lacking" ]; then
        say "clients: $extras"
    else
        say "clients that are missing:$lacking" \
            "  all else works; to get them, repeat this with the wheels of: pip wheel --wheel-dir wheels 'CLONE[$extras]'"
    fi
}

install_headworks() {
    wanted=$(source_files | LC_ALL=C sort | tr '\n' '\0' | xargs -0 cat | cksum)
    if [ "$(cat "$place/installed" 2>/dev/null)" != "$wanted" ]; then
        say "installing Headworks into $place ..."
        mkdir -p "$place"
        "$place/env/bin/pip" --version >/dev/null 2>&1 || python3 -m venv --clear "$place/env"
        pip="$place/env/bin/pip --quiet --disable-pip-version-check"
        wheels=$here/wheels
        if [ ! -d "$wheels" ]; then
            wheels=$place/new
            rm -rf "$wheels"
            fetch_wheels
        fi
        $pip install --no-index --no-deps --force-reinstall "$wheels"/*.whl
        if [ "$here" != "$place" ]; then  # for the next machine
            rm -rf "$place/wheels"
            cp -r "$wheels" "$place/wheels"
            cp "$here/boot.sh" "$place"
            [ ! -d "$here/debs" ] || cp -r "$here/debs" "$place"
        fi
        rm -rf "$place/new"
        printf '%s\n' "$wanted" > "$place/installed"
        ! systemctl is-active --quiet headworks || hw debug system restart >/dev/null  # units run on
    fi
    [ -e /usr/local/bin/hw ] || ln -sf "$place/env/bin/hw" /usr/local/bin/hw
    say "program: $("$place/env/bin/hw" --version) in $place"
    tell_clients
}

start_service() {
    hw install-service 2>/dev/null || hw install-service  # the second time to show the reason
    systemctl start headworks
    say "service: headworks"
}

start_platform() {
    if [ -z "$folder" ]; then
        [ ! -e "$home/runtime/platform" ] || return 0
        folder=/etc/headworks
        mkdir -p "$folder"
        [ -e "$folder/platform.yaml" ] || printf 'version: 1\nplatform: headworks\n' > "$folder/platform.yaml"
        say "platform: describe your services in $folder/platform.yaml, then call: sudo hw up $folder"
    fi
    hw up "$folder" -d
}

ask_to_join() { say "$word" | hw node join - "$@"; }  # all users can read command lines

join() {  # options
    if answer=$(ask_to_join "$@" --json 2>/dev/null); then
        say "node: joined"
    else
        case $answer in
        *'"is_member"'*) say "node: it has joined before" ;;
        *) ask_to_join "$@" ;;  # to show the reason
        esac
    fi
}

main() {
    word='' address='' folder='' ssh=''
    while [ $# -gt 0 ]; do
        case $1 in
        --join) word=${2:?WORD is missing} && shift 2 ;;
        --address) address=${2:?HOST is missing} && shift 2 ;;
        --ssh) packages="$packages openssh-server git" ssh=--ssh && shift ;;
        -h | --help) sed -n '2,/^set/s/^# \{0,1\}//p' "$0" && exit ;;
        -*) break ;;
        *) folder=$(readlink -f -- "$1") && shift ;;
        esac
    done
    if [ "$word" = - ]; then
        read -r word || :
        [ -n "$word" ] || die "cannot join: the input has no word"
    fi
    [ "$(id -u)" = 0 ] || die "only root can do this: sudo $0"
    for needed in /usr/bin/apt-get /run/systemd/system; do
        [ -e "$needed" ] || die "cannot set up this machine: it needs apt and systemd, and has no $needed"
    done

    install_packages
    make_user
    install_headworks
    start_service
    set -- --listen 127.0.0.1:7443 --address "$address:443" "$@"
    if [ -n "$word" ]; then
        join "$@"
    else
        start_platform
        word=$(hw node invite -o name "$@")
        next="sudo ./boot.sh --join $word"
    fi
    code=0
    hw install-nginx ${ssh:+"$ssh"} || code=$?  # 3: another web server has the port, and was told what to do
    [ -z "${next:-}" ] ||
        say "" "On the next machine, within an hour, with a copy of $place/boot.sh and the folders beside it:" "" "    $next"
    exit "$code"
}

main "$@"
