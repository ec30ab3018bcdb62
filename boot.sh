#!/bin/sh
# Sets up this machine as a Headworks node. Requires Debian 12, Ubuntu 24.04 or newer.
#
#     sudo ./boot.sh [DIRECTORY]    set up the first node with DIRECTORY/platform.yaml (default: /etc/headworks)
#     sudo ./boot.sh --join TOKEN   join a cluster with the token from the first node; `-` reads it from stdin
#
#     --address HOST    address advertised to other nodes (default: this machine's address)
#     --ssh             also install sshd and git; if sshd is installed, port 443 also accepts SSH
#     --containers      also install podman, for units with `image:`
#     --extras LIST     also install these extras, such as modbus,mqtt,s3
#     --node NAME, --label NAME=VALUE and other options of `hw node invite` and `hw node join` must come last
#
# The script is idempotent and can be rerun after an interruption. It installs Headworks from the `wheels` directory
# next to it, or else from the clone that contains it. For offline installation, put system packages in `debs`.
# Missing or incompatible packages are downloaded with apt and pip. Each node keeps these files in /opt/headworks,
# so that it can provision further nodes.
set -eu
umask 022
unset HEADWORKS_HOME HEADWORKS_NODE

here=$(dirname -- "$(readlink -f -- "$0")")
place=/opt/headworks      # the program, and what the next machine needs
work=$place/new           # only while this runs
masked=$place/masked      # this script has masked the service nginx, and may have been killed since
home=/var/lib/headworks   # the data of the platform
user=headworks
packages="python3 python3-venv nginx libnginx-mod-stream"
extras="avro,kafka,patroni,postgresql,redis,zookeeper"  # the clients of all engines

say() { printf '%s\n' "$@"; }
die() { printf 'boot.sh: %s\n' "$*" >&2; exit 1; }
indented() { say "$@" | sed 's/^ */    /'; }
hw() { "$place/env/bin/hw" --home "$home" "$@"; }

missing() {  # which packages
    for package in $packages; do
        [ "$(dpkg-query -Wf '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || printf ' %s' "$package"
    done
}

check_python() {
    python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' ||
        die "cannot use $(python3 -V): Headworks requires Python 3.11 or newer, as in Debian 12 and Ubuntu 24.04"
}

apt_install() {  # options; what is missing, and what an interrupted installation lacks
    # shellcheck disable=SC2046  # words
    LC_ALL=C apt-get -q -y -o DPkg::Lock::Timeout=600 --no-install-recommends --no-remove --fix-broken "$@" \
        install $(missing)
}

is_masked() { [ "$(systemctl is-enabled nginx 2>/dev/null)" = masked ]; }

mask_nginx() {  # its package would serve port 80 at once; `systemctl enable --now nginx` does that later
    command -v nginx >/dev/null || is_masked && return
    touch "$masked"
    systemctl mask --quiet nginx 2>/dev/null || :
}

unmask_nginx() {  # an administrator's own mask stays
    if [ -e "$masked" ] && is_masked; then
        systemctl unmask --quiet nginx
        systemctl disable --quiet nginx 2>/dev/null || :
    fi
    rm -f "$masked"
}

carry_out() {  # options with which apt has made $work/plan; if that fails, the new packages are removed again
    mask_nginx
    apt_install "$@" > "$work/log" 2>&1 && return
    awk '$1 == "Inst" && $3 !~ /^\[/ { print $2 }' "$work/plan" | xargs -r dpkg --remove >/dev/null 2>&1 || :
    dpkg --configure -a >/dev/null 2>&1 || :
    tail -n 15 "$work/log"
    return 1
}

reason() {  # FILE with what apt has printed
    awk '/^[^ ]/ { shown = /unmet dependencies:|REMOVED:|^[EW]: / } shown' "$1"
    return 1
}

from_debs() {  # apt knows these files and no other source, and takes those that it needs. Prints why not
    set -- -o Dir::Etc::SourceList=/dev/null -o Dir::Etc::SourceParts=/dev/null -o APT::Sandbox::User=root \
        -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache=
    processor=$(dpkg --print-architecture)
    for file in "$here"/debs/*.deb; do
        [ -e "$file" ] || continue
        case $(dpkg-deb --fsys-tarfile "$file" >/dev/null 2>&1 && dpkg-deb --field "$file" Architecture) in
        all | "$processor") set -- "$@" --with-source "$file" ;;
        '') say "${file##*/} is corrupt" ;;
        *) say "${file##*/} is not built for $processor" ;;
        esac
    done
    apt_install "$@" --simulate > "$work/plan" 2>&1 || reason "$work/plan" || return
    # An update within a release changes the end of a version. More than that would mix two releases.
    sed -n 's/^Inst \([^ ]*\) \[\([^]]*\)] (\([^ ]*\).*/\1 \2 \3/p' "$work/plan" | while read -r name old new; do
        [ "${old%-*}" = "${new%-*}" ] || say "it would replace $name $old with $new"
    done | grep . && return 1
    carry_out "$@"
}

from_sources() {  # those of this machine. Prints why not
    mkdir -p "$work/debs/partial"
    set -- -o Dir::Cache::Archives="$work/debs"
    LC_ALL=C apt-get -qq update 2>&1 | tail -n 3  # one source that fails does not stop the others
    apt_install "$@" --simulate > "$work/plan" 2>&1 || reason "$work/plan" || return
    apt_install "$@" --download-only > "$work/log" 2>&1 || reason "$work/log" || return
    for file in "$work"/debs/*.deb; do  # for the next machine
        [ -e "$file" ] || continue
        name=${file##*/}
        mkdir -p "$place/debs" && rm -f "$place/debs/${name%%_*}"_*.deb && cp "$file" "$place/debs"
    done
    carry_out "$@"
}

keep_debs() {  # for the next machine, unless the sources of this one had the package
    for file in "$here"/debs/*.deb; do
        name=${file##*/}
        set -- "$place/debs/${name%%_*}"_*.deb
        [ -e "$1" ] || [ ! -e "$file" ] || install -D -m 644 -t "$place/debs" "$file"
    done
}

install_packages() {
    ! command -v python3 >/dev/null || check_python
    if [ -n "$(missing)" ]; then
        say "installing the packages$(missing) ..."
        export DEBIAN_FRONTEND=noninteractive
        dpkg --configure -a >/dev/null 2>&1 || :  # after an interrupted installation
    fi
    unfit="no such directory"
    if [ -n "$(missing)" ] && [ -d "$here/debs" ] && ! unfit=$(from_debs); then
        say "cannot use the packages in debs; trying this machine's apt sources ..."
    fi
    if [ -n "$(missing)" ] && ! failure=$(from_sources); then
        unmask_nginx
        die "cannot install the packages$(missing)
  from $here/debs:
$(indented "$unfit")
  from this machine's apt sources:
$(indented "$failure")
  hint: give apt network access, or populate debs on a machine with the same OS release and architecture; see
    docs/installation.md. No package was added or removed, and Headworks was not changed."
    fi
    unmask_nginx
    check_python
    say "packages: $packages"
}

make_user() {
    id "$user" >/dev/null 2>&1 || useradd --system --user-group --home-dir "$home" --shell /bin/bash "$user"
    [ -d "$home" ] || install -d -m 700 -o "$user" -g "$user" "$home"
    say "user: $user, home directory $home"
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

take_wheels() {  # DIRECTORY: adds the newest one that fits of each package that $wheels lacks. Prints those left out
    "$place/env/bin/python" -I - "$1" "$wheels" <<'END'
import email, pathlib, platform, shutil, sys, zipfile
from pip._vendor.packaging import specifiers, tags, utils

source, target = map(pathlib.Path, sys.argv[1:])
known, fitting, unfit = set(tags.sys_tags()), [], []
for file in sorted(source.glob("*.whl")):
    name = utils.canonicalize_name(file.name.partition("-")[0])
    try:
        _, version, _, made_for = utils.parse_wheel_filename(file.name)
        with zipfile.ZipFile(file) as wheel:
            about = next(one for one in wheel.namelist() if one.partition(".dist-info/")[2] == "METADATA")
            pythons = specifiers.SpecifierSet(email.message_from_bytes(wheel.read(about)).get("Requires-Python", ""))
            if wheel.testzip():
                raise zipfile.BadZipFile
    except Exception:
        unfit.append((name, f"{file.name} is corrupt"))
        continue
    if known & made_for and pythons.contains(platform.python_version(), prereleases=True):
        fitting.append((version, name, file))
    else:
        unfit.append((name, f"{file.name} is not built for Python {platform.python_version()} on {platform.machine()}"))
taken = {utils.canonicalize_name(file.name.partition("-")[0]) for file in target.glob("*.whl")}
for _, name, file in sorted(fitting, reverse=True):
    if name not in taken:
        taken.add(name)
        shutil.copyfile(file, target / file.name)
print(*(line for name, line in unfit if name not in taken), sep="\n")
END
}

resolve() {  # EXTRAS, options: has pip find all that Headworks needs, in the versions of $wheels where it has them
    program="$(say "$wheels"/headworks-*.whl)$1" && shift
    for file in "$wheels"/*.whl; do say "${file##*/}"; done | awk -F- '{ print $1 "==" $2 }' > "$work/versions"
    $pip wheel --wheel-dir "$work/wheels" --find-links "$wheels" --constraint "$work/versions" --prefer-binary \
        --retries 1 "$@" "$program" > "$work/log" 2>&1
}

fetch() { resolve "$1" && take_wheels "$work/wheels" >/dev/null; }  # EXTRAS

choose_wheels() {  # those of the folder that fit, and the others from the package index
    unfit=$(take_wheels "$here/wheels")
    set -- "$wheels"/headworks-*.whl
    [ -e "$1" ] || die "cannot install Headworks: $here/wheels has no compatible Headworks wheel
$(indented "$unfit")
  hint: copy the directory again, or use a clone without it. Headworks was not changed."
    [ -z "$unfit" ] && resolve '' --no-index && return
    say "some wheels are missing or incompatible; trying the package index ..."
    fetch '' || die "cannot install Headworks from $here/wheels:
$(indented "${unfit:-a package is missing}")
  and the package index is unreachable or lacks the remaining packages:
$(indented "$(tail -n 4 "$work/log")")
  hint: give pip network access, or populate wheels on a machine with the same OS release and architecture; see
    docs/installation.md. Headworks was not changed."
    clients=$extras
    case $unfit in *pyarrow-*) clients=$clients,parquet ;; esac
    fetch "[$clients]" || for extra in $(say "$clients" | tr , ' '); do fetch "[$extra]" || :; done
    unfit=$(take_wheels "$here/wheels")
    [ -z "$unfit" ] || say "skipped wheels:" "$(indented "$unfit")"
}

tell_clients() {
    lacking=''
    for client in avro:fastavro kafka:confluent_kafka patroni:patroni postgresql:psycopg redis:redis zookeeper:kazoo.client; do
        "$place/env/bin/python" -Ic "import ${client#*:}" 2>/dev/null || lacking="$lacking ${client%:*}"
    done
    if [ -z "$lacking" ]; then
        say "clients: $extras"
    else
        say "missing clients:$lacking" \
            "  these are optional; to add them, rerun with the wheels from: pip wheel --wheel-dir wheels 'CLONE[$extras]'"
    fi
}

checksum() {  # of what is to be installed, and for which Python
    { uname -m && python3 -V | cut -d. -f-2 && source_files | LC_ALL=C sort | tr '\n' '\0' | xargs -0r cat; } | cksum
}

install_headworks() {
    if [ "$(cat "$place/installed" 2>/dev/null)" != "$(checksum)" ]; then
        say "installing Headworks into $place ..."
        mkdir -p "$place"
        # A pip that a power cut has emptied succeeds, but prints nothing.
        [ -n "$("$place/env/bin/pip" --version 2>/dev/null)" ] || python3 -m venv --clear "$place/env"
        pip="$place/env/bin/pip --quiet --disable-pip-version-check"
        wheels=$work/chosen
        mkdir "$wheels"
        if [ -d "$here/wheels" ]; then choose_wheels; else fetch_wheels; fi
        $pip install --no-index --no-deps --force-reinstall "$wheels"/*.whl
        if [ "$here" != "$place" ]; then  # for the next machine
            rm -rf "$place/wheels"
            cp "$here/boot.sh" "$place"
            keep_debs
        fi
        mkdir -p "$place/wheels"
        mv "$wheels"/*.whl "$place/wheels"
        sync -f "$place"  # the marker must not reach the disk before the installation
        checksum > "$place/installed"
        ! systemctl is-active --quiet headworks || hw debug system restart >/dev/null  # units run on
    fi
    [ -e /usr/local/bin/hw ] || ln -sf "$place/env/bin/hw" /usr/local/bin/hw
    say "program: $("$place/env/bin/hw" --version) in $place"
    tell_clients
}

install_extras() {  # keeps their wheels for the next machine
    for extra in $(say "$more_extras" | tr , ' '); do  # pip only warns about an unknown extra
        grep -qxF "Provides-Extra: $extra" "$place"/env/lib/*/site-packages/headworks-*.dist-info/METADATA ||
            die "cannot install the extra $extra: no such extra; see docs/installation.md"
    done
    pip="$place/env/bin/pip --quiet --disable-pip-version-check"
    wheels=$work/extras
    mkdir "$wheels"
    take_wheels "$place/wheels" >/dev/null
    resolve "[$more_extras]" --no-index || fetch "[$more_extras]" || die "cannot install the extras $more_extras:
$(indented "$(tail -n 4 "$work/log")")
  hint: give pip network access, or add their wheels to $here/wheels"
    $pip install --no-index --find-links "$wheels" "headworks[$more_extras]"
    mv "$wheels"/*.whl "$place/wheels"
    say "extras: $more_extras"
}

start_service() {
    hw install-service 2>/dev/null || hw install-service  # the second time to show the reason
    systemctl start headworks ||
        die "cannot start the service: if the platform runs outside systemd, run \`sudo hw down\` and try again"
    say "service: headworks; restart it manually after library updates"
}

start_platform() {
    if [ -z "$folder" ]; then
        if [ -e "$home/runtime/platform" ] || [ -e "$home/runtime/node/certificate.pem" ]; then
            hw up -d  # installs the programs that a restored home lacks
            return
        fi
        folder=/etc/headworks
        mkdir -p "$folder"
        [ -s "$folder/platform.yaml" ] || printf 'version: 1\nplatform: headworks\nshared_topics: []\n' > "$folder/platform.yaml"
        say "platform: define your services in $folder/platform.yaml, then run: sudo hw up $folder"
    fi
    hw up "$folder" -d
}

ask_to_join() { say "$token" | hw node join - "$@"; }  # all users can read command lines

join() {  # options
    if answer=$(ask_to_join "$@" --json 2>/dev/null); then
        say "node: joined"
    else
        case $answer in
        *'a different cluster'*) ask_to_join "$@" ;;
        *'"is_member"'*) say "node: already joined" ;;
        *) ask_to_join "$@" ;;  # to show the reason
        esac
    fi
}

invite() {  # options
    if token=$(hw node invite -o name "$@" 2>"$work/refusal"); then
        cat "$work/refusal" >&2
        next="sudo ./boot.sh --join $token"
    else
        code=$?
        case $(hw node invite --json "$@" 2>/dev/null || :) in
        *'"not_first"'* | *'"edge"'*) say "node: already joined" ;;
        *'"unavailable"'*)  # as on a restored member of a hosted store, which still needs nginx
            cat "$work/refusal" >&2
            [ -e "$home/runtime/node/certificate.pem" ] || exit "$code"
            say "node: already joined; a join token needs the cluster store, see: sudo hw status" ;;
        *) cat "$work/refusal" >&2 && exit "$code" ;;
        esac
    fi
}

main() {
    token='' address='' folder='' ssh='' more_extras=''
    while [ $# -gt 0 ]; do
        case $1 in
        --join) token=${2:?TOKEN is missing} && shift 2 ;;
        --address) address=${2:?HOST is missing} && shift 2 ;;
        --extras) more_extras=${2:?LIST is missing} && shift 2 ;;
        --ssh) packages="$packages openssh-server git" ssh=--ssh && shift ;;
        --containers) packages="$packages podman skopeo crun uidmap catatonit slirp4netns iproute2 ca-certificates" && shift ;;
        -h | --help) sed -n '2,/^set/s/^# \{0,1\}//p' "$0" && exit ;;
        -*) break ;;
        *) folder=$(readlink -f -- "$1") && shift ;;
        esac
    done
    if [ "$token" = - ]; then
        read -r token || :
        [ -n "$token" ] || die "cannot join: no join token on stdin"
    fi
    [ "$(id -u)" = 0 ] || die "root privileges are required; run sudo $0"
    for needed in /usr/bin/apt-get /run/systemd/system; do
        [ -e "$needed" ] || die "cannot set up this machine: apt and systemd are required, but $needed is missing"
    done
    rm -rf "$work"
    mkdir -p "$work"
    trap 'rm -rf "$work"; rmdir "$place" 2>/dev/null || :' EXIT

    install_packages
    make_user
    install_headworks
    [ -z "$more_extras" ] || install_extras
    start_service
    set -- --listen 127.0.0.1:7443 --address "$address:443" "$@"
    if [ -n "$token" ]; then
        join "$@"
    else
        start_platform
        invite "$@"
    fi
    code=0
    hw install-nginx ${ssh:+"$ssh"} || code=$?  # 3: another web server has the port, and was told what to do
    sync -f "$place" "$home" /etc /usr /usr/local/bin /var/lib
    [ -z "${next:-}" ] ||
        say "" "To add a node, copy $place/boot.sh and the directories next to it, then run within an hour:" "" "    $next"
    exit "$code"
}

main "$@"
