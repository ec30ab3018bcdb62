#!/bin/sh
# Sets up this machine as a Headworks node. Requires systemd and, without a bundle, apt and Python 3.15 or newer.
#
#     sudo ./boot.sh [DIRECTORY]    set up the first node with DIRECTORY/platform.yaml (default: /etc/headworks)
#     sudo ./boot.sh --join TOKEN   join a cluster with the token from the first node; `-` reads it from stdin
#     sudo ./boot.sh --restore FILE recover a server from a recovery kit or an archive; also takes --from NODE, --at WHEN
#                                   and --replace, as `hw restore` does
#
#     --address HOST    address advertised to other nodes (default: this machine's address)
#     --ssh             also install sshd and git; if sshd is installed, port 443 also accepts SSH
#     --containers      also install podman, for units with `image:`
#     --extras LIST     also install these extras, such as modbus,mqtt,s3
#     --bundle FILE     install this bundle, with its Python and all extras (default: headworks*.run next to the script)
#     --standalone      do not install nginx, open port 443 or print a join token
#     --update-only     only install Headworks and switch the platform to it; a stopped service stays stopped
#     --node NAME, --label NAME=VALUE and other options of `hw node invite` and `hw node join` must come last
#
# The script is idempotent and can be rerun after an interruption. Without a bundle, it installs the `wheels` directory
# next to it, or else the clone that contains it. For offline installation, put system packages in `debs`.
# Missing or incompatible packages are downloaded with apt and pip. Each node keeps these files in /opt/headworks,
# so that it can provision further nodes. Downloads use the versions in constraints.txt, unless HEADWORKS_UNLOCKED=1.
# PYTHON=PATH selects the interpreter of a new installation, which all users must be able to run.
set -eu
umask 022
unset HEADWORKS_HOME HEADWORKS_NODE

source_dir=$(dirname -- "$(readlink -f -- "$0")")
prefix=/opt/headworks       # the installation, and the setup files for further nodes
scratch=$prefix/new         # deleted on exit
mask_marker=$prefix/masked  # records that this script masked nginx, in case it is killed
home=/var/lib/headworks     # the platform's data
lock=$scratch/constraints.txt
user=headworks
environment=$prefix/env
pip_environment=$prefix/env
default_extras="avro,kafka,patroni,postgresql,redis,zookeeper"  # the clients of all engines

print_lines() { printf '%s\n' "$@"; }
die() { printf 'boot.sh: %s\n' "$*" >&2; exit 1; }
indented() { print_lines "$@" | sed 's/^ */    /'; }
hw() { "$environment/bin/hw" --home "$home" "$@"; }

missing_packages() {
    for package in $packages; do
        [ "$(dpkg-query -Wf '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || printf ' %s' "$package"
    done
}

# Sets $python to a supported interpreter that the service's user can run. An installation keeps the one that it has.
find_python() {
    unusable=''
    for name in "$prefix/env/bin/python" ${PYTHON:+"$PYTHON"} python3.15 python3; do
        "$name" -I -c 'import sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null || continue
        python=$("$name" -I -c 'import os, sys; print(os.path.realpath(sys.executable))')
        if ! "$python" -I -c 'import ensurepip, venv' 2>/dev/null; then
            unusable="$python has no venv support"
        elif setpriv --reuid=65534 --regid=65534 --clear-groups env "$python" -I -c 'import venv' 2>/dev/null; then
            return
        else
            unusable="other users cannot run $python"
        fi
    done
    die "cannot set up this machine: ${unusable:-Python 3.15 or newer is not installed}
  hint: use the bundle, which includes Python (see docs/installation.md):
      sudo sh headworks-VERSION-linux-$(uname -m).run --server
    or install Python for all users with one of these commands:
      sudo apt install python3.15-venv    # if your distribution has it
      sudo UV_PYTHON_BIN_DIR=/usr/local/bin \"\$(command -v uv)\" python install --install-dir /opt/python 3.15
    Nothing was changed."
}

# apt_install OPTION...: installs the missing packages, and completes an interrupted installation.
apt_install() {
    # shellcheck disable=SC2046  # split into package names
    LC_ALL=C apt-get -q -y -o DPkg::Lock::Timeout=600 --no-install-recommends --no-remove --fix-broken "$@" \
        install $(missing_packages)
}

is_masked() { [ "$(systemctl is-enabled nginx 2>/dev/null)" = masked ]; }

# Keeps the nginx package from serving port 80 on installation. `systemctl enable --now nginx` enables it later.
mask_nginx() {
    command -v nginx >/dev/null || is_masked && return
    touch "$mask_marker"
    systemctl mask --quiet nginx 2>/dev/null || :
}

# Leaves a mask that the administrator has set.
unmask_nginx() {
    if [ -e "$mask_marker" ] && is_masked; then
        systemctl unmask --quiet nginx
        systemctl disable --quiet nginx 2>/dev/null || :
    fi
    rm -f "$mask_marker"
}

# apply_apt_plan OPTION...: takes the options that produced $scratch/plan. On failure, removes the new packages.
apply_apt_plan() {
    mask_nginx
    apt_install "$@" > "$scratch/log" 2>&1 && return
    awk '$1 == "Inst" && $3 !~ /^\[/ { print $2 }' "$scratch/plan" | xargs -r dpkg --remove >/dev/null 2>&1 || :
    dpkg --configure -a >/dev/null 2>&1 || :
    tail -n 15 "$scratch/log"
    return 1
}

# fail_with_apt_errors LOG
fail_with_apt_errors() {
    awk '/^[^ ]/ { shown = /unmet dependencies:|REMOVED:|^[EW]: / } shown' "$1"
    return 1
}

# Uses the files in `debs` as apt's only source. On failure, prints the cause.
install_from_debs() {
    set -- -o Dir::Etc::SourceList=/dev/null -o Dir::Etc::SourceParts=/dev/null -o APT::Sandbox::User=root \
        -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache=
    architecture=$(dpkg --print-architecture)
    for file in "$source_dir"/debs/*.deb; do
        [ -e "$file" ] || continue
        case $(dpkg-deb --fsys-tarfile "$file" >/dev/null 2>&1 && dpkg-deb --field "$file" Architecture) in
        all | "$architecture") set -- "$@" --with-source "$file" ;;
        '') print_lines "${file##*/} is corrupt" ;;
        *) print_lines "${file##*/} is not built for $architecture" ;;
        esac
    done
    apt_install "$@" --simulate > "$scratch/plan" 2>&1 || fail_with_apt_errors "$scratch/plan" || return
    # An update within a release changes only the Debian revision. Any other would mix two releases.
    sed -n 's/^Inst \([^ ]*\) \[\([^]]*\)] (\([^ ]*\).*/\1 \2 \3/p' "$scratch/plan" | while read -r name old new; do
        [ "${old%-*}" = "${new%-*}" ] || print_lines "it would replace $name $old with $new"
    done | grep . && return 1
    apply_apt_plan "$@"
}

# Uses this machine's apt sources. On failure, prints the cause.
install_from_sources() {
    mkdir -p "$scratch/debs/partial"
    set -- -o Dir::Cache::Archives="$scratch/debs"
    LC_ALL=C apt-get -qq update 2>&1 | tail -n 3  # one source that fails does not stop the others
    apt_install "$@" --simulate > "$scratch/plan" 2>&1 || fail_with_apt_errors "$scratch/plan" || return
    apt_install "$@" --download-only > "$scratch/log" 2>&1 || fail_with_apt_errors "$scratch/log" || return
    for file in "$scratch"/debs/*.deb; do  # for further nodes
        [ -e "$file" ] || continue
        name=${file##*/}
        mkdir -p "$prefix/debs" && rm -f "$prefix/debs/${name%%_*}"_*.deb && cp "$file" "$prefix/debs"
    done
    apply_apt_plan "$@"
}

# Keeps the files in `debs` for further nodes, unless apt has downloaded the same package.
keep_debs() {
    for file in "$source_dir"/debs/*.deb; do
        name=${file##*/}
        set -- "$prefix/debs/${name%%_*}"_*.deb
        [ -e "$1" ] || [ ! -e "$file" ] || install -D -m 644 -t "$prefix/debs" "$file"
    done
}

install_packages() {
    if [ -n "$(missing_packages)" ]; then
        print_lines "installing the packages$(missing_packages) ..."
        export DEBIAN_FRONTEND=noninteractive
        dpkg --configure -a >/dev/null 2>&1 || :  # after an interrupted installation
    fi
    debs_error="no such directory"
    if [ -n "$(missing_packages)" ] && [ -d "$source_dir/debs" ] && ! debs_error=$(install_from_debs); then
        print_lines "cannot use the packages in debs; trying this machine's apt sources ..."
    fi
    if [ -n "$(missing_packages)" ] && ! sources_error=$(install_from_sources); then
        unmask_nginx
        die "cannot install the packages$(missing_packages)
  from $source_dir/debs:
$(indented "$debs_error")
  from this machine's apt sources:
$(indented "$sources_error")
  hint: give apt network access, or populate debs on a machine with the same OS release and architecture; see
    docs/installation.md. No package was added or removed, and Headworks was not changed."
    fi
    unmask_nginx
    print_lines "packages: $packages"
}

create_user() {
    id "$user" >/dev/null 2>&1 || useradd --system --user-group --home-dir "$home" --shell /bin/bash "$user"
    [ -d "$home" ] || install -d -m 700 -o "$user" -g "$user" "$home"
    print_lines "user: $user, home directory $home"
}

# Lists the files from which Headworks is installed.
source_files() {
    if [ -d "$source_dir/wheels" ]; then
        find "$source_dir/wheels" -name '*.whl'
    else
        find "$source_dir/pyproject.toml" "$source_dir/constraints.txt" \
            "$source_dir/src" "$source_dir/examples" "$source_dir/schemas" -type f ! -name '*.pyc'
    fi
}

pip() { "$pip_environment/bin/pip" --quiet --disable-pip-version-check "$@"; }

pip_wheel() { pip wheel --use-pep517 "$@"; }

# locked COMMAND...: restricts pip to the versions in $lock. Unlike --constraint, this includes the build backend.
locked() (
    if [ "${HEADWORKS_UNLOCKED:-}" != 1 ]; then
        export PIP_CONSTRAINT="$lock ${PIP_CONSTRAINT:-}" PIP_BUILD_CONSTRAINT="$lock ${PIP_BUILD_CONSTRAINT:-}"
    fi
    "$@"
)

# Copies the lock out of the Headworks wheel. It stays empty for a version that has none.
extract_lock() {
    "$python" -I - "$wheels"/headworks-*.whl > "$lock" <<'END'
import sys, zipfile

lock = zipfile.Path(sys.argv[1], "headworks/constraints.txt")
if lock.exists():
    print(lock.read_text())
END
}

# Fills $wheels from the clone. An extra that is unavailable for this architecture does not affect the others.
build_wheels() {
    cp "$source_dir/constraints.txt" "$lock"  # pip would split the clone's path at spaces
    locked pip_wheel --wheel-dir "$wheels" "${source_dir}[$default_extras]" 2>/dev/null && return
    locked pip_wheel --wheel-dir "$wheels" "$source_dir" || die "cannot build Headworks and its dependencies
  hint: give pip network access. If the versions in constraints.txt are unavailable here, run
    sudo HEADWORKS_UNLOCKED=1 $0"
    headworks_wheel=$(print_lines "$wheels"/headworks-*.whl)
    for extra in $(print_lines "$default_extras" | tr , ' '); do
        locked pip_wheel --wheel-dir "$wheels" --find-links "$wheels" "${headworks_wheel}[$extra]" || :
    done
}

# add_compatible_wheels DIRECTORY: copies the newest compatible wheel of each package that $wheels lacks.
# Prints the rejected files.
add_compatible_wheels() {
    "$pip_environment/bin/python" -I - "$1" "$wheels" <<'END'
import email, pathlib, platform, shutil, sys, zipfile
from pip._vendor.packaging import specifiers, tags, utils

source, target = map(pathlib.Path, sys.argv[1:])
supported_tags, compatible, rejected = set(tags.sys_tags()), [], []
for file in sorted(source.glob("*.whl")):
    name = utils.canonicalize_name(file.name.partition("-")[0])
    try:
        _, version, _, wheel_tags = utils.parse_wheel_filename(file.name)
        with zipfile.ZipFile(file) as wheel:
            metadata = next(path for path in wheel.namelist() if path.partition(".dist-info/")[2] == "METADATA")
            pythons = specifiers.SpecifierSet(email.message_from_bytes(wheel.read(metadata)).get("Requires-Python", ""))
            if wheel.testzip():
                raise zipfile.BadZipFile
    except Exception:
        rejected.append((name, f"{file.name} is corrupt"))
        continue
    if supported_tags & wheel_tags and pythons.contains(platform.python_version(), prereleases=True):
        compatible.append((version, name, file))
    else:
        rejected.append((name, f"{file.name} is not built for Python {platform.python_version()} on {platform.machine()}"))
present = {utils.canonicalize_name(file.name.partition("-")[0]) for file in target.glob("*.whl")}
for _, name, file in sorted(compatible, reverse=True):
    if name not in present:
        present.add(name)
        shutil.copyfile(file, target / file.name)
print(*(line for name, line in rejected if name not in present), sep="\n")
END
}

# resolve '[EXTRAS]' OPTION...: collects all dependencies in $scratch/wheels, keeping the versions in $wheels.
resolve() {
    requirement="$(print_lines "$wheels"/headworks-*.whl)$1" && shift
    for file in "$wheels"/*.whl; do print_lines "${file##*/}"; done |
        awk -F- '{ print $1 "==" $2 }' > "$scratch/versions"
    pip_wheel --wheel-dir "$scratch/wheels" --find-links "$wheels" --constraint "$scratch/versions" --prefer-binary \
        --retries 1 "$@" "$requirement" > "$scratch/log" 2>&1
}

# fetch '[EXTRAS]': downloads the wheels that $wheels lacks. Those that it has take precedence over the lock.
fetch() {
    extract_lock
    if ! locked resolve "$1"; then
        [ -s "$lock" ] && resolve "$1" || return
        print_lines "warning: cannot use the tested dependencies of headworks$1, so other compatible versions are used"
    fi
    add_compatible_wheels "$scratch/wheels" >/dev/null
}

# Fills $wheels from the `wheels` directory, and downloads those that are missing or incompatible.
choose_wheels() {
    rejected=$(add_compatible_wheels "$source_dir/wheels")
    set -- "$wheels"/headworks-*.whl
    [ -e "$1" ] || die "cannot install Headworks: $source_dir/wheels has no compatible Headworks wheel
$(indented "$rejected")
  hint: copy the directory again, or use a clone without it. Headworks was not changed."
    [ -z "$rejected" ] && resolve '' --no-index && return
    print_lines "some wheels are missing or incompatible; trying the package index ..."
    fetch '' || die "cannot install Headworks from $source_dir/wheels:
$(indented "${rejected:-a package is missing}")
  and the package index is unreachable or lacks the remaining packages:
$(indented "$(tail -n 4 "$scratch/log")")
  hint: give pip network access, or populate wheels on a machine with the same Python and architecture; see
    docs/installation.md. Headworks was not changed."
    clients=$default_extras
    case $rejected in *pyarrow-*) clients=$clients,parquet ;; esac
    fetch "[$clients]" || for extra in $(print_lines "$clients" | tr , ' '); do fetch "[$extra]" || :; done
    rejected=$(add_compatible_wheels "$source_dir/wheels")
    [ -z "$rejected" ] || print_lines "skipped wheels:" "$(indented "$rejected")"
}

# has_extra EXTRA MODULE: the import detects a missing native library, and is the only check for older versions.
has_extra() {
    "$prefix/env/bin/python" -I - "$@" 2>/dev/null <<'END'
import importlib, sys

extra, module = sys.argv[1:]
importlib.import_module(module)
try:
    from headworks.extras import is_installed

    sys.exit(not is_installed(extra))
except (ImportError, KeyError):
    sys.exit()
END
}

report_clients() {
    missing_extras=''
    for client in avro:fastavro kafka:confluent_kafka patroni:patroni postgresql:psycopg redis:redis zookeeper:kazoo.client; do
        has_extra "${client%:*}" "${client#*:}" || missing_extras="$missing_extras ${client%:*}"
    done
    if [ -z "$missing_extras" ]; then
        print_lines "clients: $default_extras"
    else
        print_lines "missing clients:$missing_extras" \
            "  these are optional; to add them, rerun with --extras LIST, or with the wheels from:" \
            "  pip wheel --use-pep517 -c CLONE/constraints.txt --wheel-dir wheels 'CLONE[$default_extras]'"
    fi
}

# Identifies the source files, the architecture and the Python version.
checksum() {
    { uname -m && "$python" -V | cut -d. -f-2 && source_files | LC_ALL=C sort | tr '\n' '\0' | xargs -0r cat; } | cksum
}

site_packages() { "$prefix/env/bin/python" -I -c 'import site; print(site.getsitepackages()[0])'; }

# Lets Headworks install missing extras.
mark_as_owned() {
    set -- "$(site_packages)/headworks/constraints.txt"
    [ ! -e "$1" ] || [ -s "$prefix/env/headworks-environment.json" ] ||
        printf '{"wheels": null, "constraints": "%s"}\n' "$1" > "$prefix/env/headworks-environment.json"
}

# Running units keep their packages, which each Python has in its own directory.
replace_python() {
    rm -r "$prefix/env/bin"
    "$python" -m venv "$prefix/env"
    pip_environment=$prefix/env
}

install_headworks() {
    if [ "$(cat "$prefix/installed" 2>/dev/null)" != "$(checksum)" ]; then
        print_lines "installing Headworks into $prefix ..."
        mkdir -p "$prefix"
        # A pip that a power cut has emptied succeeds, but prints nothing.
        [ -n "$("$prefix/env/bin/pip" --version 2>/dev/null)" ] || "$python" -m venv --clear "$prefix/env"
        if [ "$(readlink -f "$prefix/env/bin/python")" != "$python" ]; then  # too old; it stays until the wheels are ready
            pip_environment=$scratch/env
            "$python" -m venv "$pip_environment"
        fi
        wheels=$scratch/chosen
        mkdir "$wheels"
        if [ -d "$source_dir/wheels" ]; then choose_wheels; else build_wheels; fi
        [ "$pip_environment" = "$prefix/env" ] || replace_python
        pip install --no-index --no-deps --force-reinstall "$wheels"/*.whl
        if [ "$source_dir" != "$prefix" ]; then  # for further nodes
            rm -rf "$prefix/wheels"
            cp "$source_dir/boot.sh" "$prefix"
            keep_debs
        fi
        mkdir -p "$prefix/wheels"
        mv "$wheels"/*.whl "$prefix/wheels"
        sync -f "$prefix"  # the marker must not reach the disk before the installation
        checksum > "$prefix/installed"
        ! systemctl is-active --quiet headworks || hw debug system restart >/dev/null  # units keep running
    fi
    mark_as_owned
    [ -e /usr/local/bin/hw ] || ln -sf "$prefix/env/bin/hw" /usr/local/bin/hw
    print_lines "program: $("$prefix/env/bin/hw" --version) in $prefix"
    report_clients
}

# Also keeps their wheels for further nodes.
install_extras() {
    for extra in $(print_lines "$requested_extras" | tr , ' '); do  # pip only warns about an unknown extra
        grep -qxF "Provides-Extra: $extra" "$(site_packages)"/headworks-*.dist-info/METADATA ||
            die "cannot install the extra $extra: no such extra; see docs/installation.md"
    done
    wheels=$scratch/extras
    mkdir "$wheels"
    add_compatible_wheels "$prefix/wheels" >/dev/null
    resolve "[$requested_extras]" --no-index || fetch "[$requested_extras]" ||
        die "cannot install the extras $requested_extras:
$(indented "$(tail -n 4 "$scratch/log")")
  hint: give pip network access, or add their wheels to $source_dir/wheels"
    pip install --no-index --find-links "$wheels" "headworks[$requested_extras]"
    mv "$wheels"/*.whl "$prefix/wheels"
    print_lines "extras: $requested_extras"
}

find_bundle() {
    if [ -z "$bundle" ]; then
        set -- "$source_dir"/headworks*.run
        [ $# = 1 ] || die "$source_dir has several bundles; choose one with --bundle FILE"
        [ ! -e "$1" ] || bundle=$1
    fi
    if [ -z "$bundle" ]; then
        [ ! -e "$prefix/current" ] || die "this machine was set up from a bundle; pass one with --bundle FILE"
        return
    fi
    [ -f "$bundle" ] && head -c 40 "$bundle" | grep -q '^# Headworks bundle ' ||
        die "cannot install $bundle: not a Headworks bundle"
    bundle=$(readlink -f -- "$bundle")
    sh "$bundle" --check
    source_dir=$(dirname -- "$bundle")
    environment=$prefix/current
}

# A bundle needs system packages only for a cluster and for options, so a single server can do without them.
install_bundle_packages() {
    [ -n "$packages" ] || return 0
    if ! command -v apt-get >/dev/null; then
        [ -z "$option_packages" ] || print_lines "warning: without apt, install these packages yourself:$option_packages"
    elif [ -n "$token$backup$option_packages" ]; then
        install_packages
    elif ! (install_packages) 2>/dev/null; then
        standalone=1
    fi
    case $packages in nginx*) ;; *) return ;; esac
    if [ -n "$standalone" ] || ! command -v nginx >/dev/null; then
        [ -z "$token" ] || die "cannot join: install nginx and its stream module first"
        print_lines "warning: nginx is unavailable, so other nodes cannot join this server" \
            "  to change that, install nginx and its stream module, then run: sudo $prefix/boot.sh"
        standalone=1
    fi
}

# An existing platform switches as with `hw self-update`: units keep running, and a failed version is rolled back.
install_bundle() {
    set --
    if [ -e "$home/modules/headworks/versions.json" ] || [ -n "$update_only" ] || systemctl is-active --quiet headworks; then
        set -- --switch "$home"
    fi
    sh "$bundle" --prefix "$prefix" --extras all "$@"
    if [ "$bundle" != "$prefix/headworks.run" ]; then  # for further nodes
        case $bundle in
        /usr/lib/headworks/*) ln -s "$bundle" "$scratch/headworks.run" ;;  # the Debian package keeps it
        *) install -m 644 "$bundle" "$scratch/headworks.run" ;;
        esac
        install -m 755 "$0" "$scratch/boot.sh"
        mv "$scratch/headworks.run" "$scratch/boot.sh" "$prefix"
        keep_debs
    fi
}

start_service() {
    hw install-service 2>/dev/null || hw install-service  # the second time to show the reason
    systemctl start headworks ||
        die "cannot start the service: if the platform runs outside systemd, run \`sudo hw down\` and try again"
    print_lines "service: headworks; restart it manually after library updates"
}

start_platform() {
    if [ -z "$platform_dir" ]; then
        if [ -e "$home/runtime/platform" ] || [ -e "$home/runtime/node/certificate.pem" ]; then
            hw up -d  # installs the programs that a restored home lacks
            return
        fi
        platform_dir=/etc/headworks
        mkdir -p "$platform_dir"
        [ -s "$platform_dir/platform.yaml" ] ||
            printf 'platform: headworks\n' > "$platform_dir/platform.yaml"
        print_lines "platform: define your services in $platform_dir/platform.yaml, then run: sudo hw up $platform_dir"
    fi
    hw up "$platform_dir" -d
}

# A rerun after an interruption keeps the restored home.
restore_platform() {
    if [ -z "$replace" ] && [ -e "$home/runtime/restored/origin" ]; then
        print_lines "restore: $home has already been restored; add --replace to restore it again"
        return
    fi
    status=0
    hw restore "$backup" --no-start ${replace:+"$replace"} ${from:+--from "$from"} ${at:+--at "$at"} || status=$?
    [ "$status" != 3 ] || die "check the data listed above, then run sudo $prefix/boot.sh to start the platform"
    [ "$status" = 0 ] || exit "$status"
}

request_join() { print_lines "$token" | hw node join - "$@"; }  # all users can read command lines

# join OPTION...
join() {
    if response=$(request_join "$@" --json 2>/dev/null); then
        print_lines "node: joined"
    else
        case $response in
        *'a different cluster'*) request_join "$@" ;;
        *'"is_member"'*) print_lines "node: already joined" ;;
        *) request_join "$@" ;;  # to show the reason
        esac
    fi
}

# invite OPTION...
invite() {
    if token=$(hw node invite -o name "$@" 2>"$scratch/invite_errors"); then
        cat "$scratch/invite_errors" >&2
        join_command="sudo ./boot.sh --join $token"
    else
        status=$?
        case $(hw node invite --json "$@" 2>/dev/null || :) in
        *'"not_first"'* | *'"edge"'*) print_lines "node: already joined" ;;
        *'"unavailable"'*)  # as on a restored member of a hosted store, which still needs nginx
            cat "$scratch/invite_errors" >&2
            [ -e "$home/runtime/node/certificate.pem" ] || exit "$status"
            print_lines "node: already joined; a join token needs the cluster store, see: sudo hw status" ;;
        *) cat "$scratch/invite_errors" >&2 && exit "$status" ;;
        esac
    fi
}

main() {
    token='' address='' platform_dir='' ssh='' requested_extras='' backup='' from='' at='' replace=''
    bundle='' standalone='' update_only='' option_packages=''
    while [ $# -gt 0 ]; do
        case $1 in
        --join) token=${2:?TOKEN is missing} && shift 2 ;;
        --restore) backup=${2:?FILE is missing} && shift 2 ;;
        --from) from=${2:?NODE is missing} && shift 2 ;;
        --at) at=${2:?WHEN is missing} && shift 2 ;;
        --replace) replace=--replace && shift ;;
        --address) address=${2:?HOST is missing} && shift 2 ;;
        --extras) requested_extras=${2:?LIST is missing} && shift 2 ;;
        --bundle) bundle=${2:?FILE is missing} && shift 2 ;;
        --standalone) standalone=1 && shift ;;
        --update-only) standalone=1 update_only=1 && shift ;;
        --ssh) option_packages="$option_packages openssh-server git" ssh=--ssh && shift ;;
        --containers) option_packages="$option_packages podman skopeo crun uidmap catatonit slirp4netns iproute2 ca-certificates" && shift ;;
        -h | --help) sed -n '2,/^set/s/^# \{0,1\}//p' "$0" && exit ;;
        -*) break ;;
        *) platform_dir=$(readlink -f -- "$1") && shift ;;
        esac
    done
    if [ "$token" = - ]; then
        read -r token || :
        [ -n "$token" ] || die "cannot join: no join token on stdin"
    fi
    if [ -n "$backup" ]; then
        [ -f "$backup" ] || die "cannot restore $backup: no such file"
        [ -z "$token$platform_dir" ] || die "--restore cannot be combined with --join or DIRECTORY"
    else
        [ -z "$from$at$replace" ] || die "--from, --at and --replace require --restore"
    fi
    [ -z "$standalone" ] || [ -z "$token$ssh$*" ] || die "cannot use --join, --ssh or node options on a standalone server"
    [ "$(id -u)" = 0 ] || die "root privileges are required; run sudo ${bundle:-$0}${bundle:+ --server}"
    [ -e /run/systemd/system ] || die "cannot set up this machine: systemd is not running"
    find_bundle
    if [ -z "$bundle" ]; then
        [ -e /usr/bin/apt-get ] || die "cannot set up this machine without apt; use --bundle FILE"
        find_python
    fi
    packages=$option_packages
    [ -n "$standalone" ] || packages="nginx libnginx-mod-stream$packages"
    rm -rf "$scratch"
    mkdir -p "$scratch"
    trap 'rm -rf "$scratch"; rmdir "$prefix" 2>/dev/null || :' EXIT

    if [ -n "$bundle" ]; then
        install_bundle_packages
        create_user
        install_bundle
    else
        [ -z "$packages" ] || install_packages
        create_user
        install_headworks
        [ -z "$requested_extras" ] || install_extras
    fi
    [ -z "$update_only" ] || exit 0
    [ -z "$backup" ] || restore_platform
    start_service
    set -- --listen 127.0.0.1:7443 --address "$address:443" "$@"
    if [ -n "$token" ]; then
        join "$@"
    else
        start_platform
        [ -n "$standalone" ] || invite "$@"
    fi
    status=0
    # 3: another web server has the port; instructions were printed
    [ -n "$standalone" ] || hw install-nginx ${ssh:+"$ssh"} || status=$?
    sync -f "$prefix" "$home" /etc /usr /usr/local/bin /var/lib
    [ -z "${join_command:-}" ] ||
        print_lines "" "To add a node, copy $prefix/boot.sh and the setup files next to it, then run within an hour:" \
            "" "    $join_command"
    exit "$status"
}

main "$@"
