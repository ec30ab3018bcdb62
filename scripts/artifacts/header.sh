#!/bin/sh
# Headworks bundle @VERSION@ for Linux on @ARCHITECTURE@
#
#     sh FILE [OPTIONS]                 install the `hw` command
#         --prefix DIRECTORY            default: ~/.local/lib/headworks, or /opt/headworks for root
#         --bin DIRECTORY               where to link `hw`; default: ~/.local/bin, or /usr/local/bin for root
#         --extras LIST|all|none        install these extras now; default: none, or all for root
#     sudo sh FILE --server [OPTIONS]   also set up the service; see --server --help
#     sh FILE --check                   only verify that the file is intact and suits this machine
set -eu
{  # the shell reads this block to its end first, so a truncated one fails
umask 022

bundle=$(readlink -f -- "$0")
sha256=@SHA256@
glibc_minor=@GLIBC_MINOR@

die() { printf 'cannot install %s: %s\n' "${bundle##*/}" "$*" >&2; exit 1; }
payload() { tail -n +@PAYLOAD_LINE@ "$bundle"; }

check() {
    [ "$(uname -sm)" = "Linux @ARCHITECTURE@" ] || die "it is built for Linux @ARCHITECTURE@, not for $(uname -sm)"
    libc=$(getconf GNU_LIBC_VERSION 2>/dev/null) || libc="another C library"
    [ "$(echo "$libc" | cut -d. -f2)" -ge "$glibc_minor" ] 2>/dev/null ||
        die "it requires glibc 2.$glibc_minor or later, but this machine has $libc"
    for program in gzip sha256sum tar; do
        command -v "$program" >/dev/null || die "the program $program is missing"
    done
    [ "$(payload | sha256sum)" = "$sha256  -" ] || die "the file is truncated or corrupt; copy it again"
}

set_up_server() {
    scratch=$(mktemp -d)
    trap 'rm -rf "$scratch"' EXIT
    payload | gzip -d | tar -xf - -C "$scratch" --occurrence boot.sh
    sh "$scratch/boot.sh" --bundle "$bundle" "$@"
}

# Unpacks below the prefix, because /tmp may be small or forbid execution.
install_command() {
    if [ "$(id -u)" = 0 ]; then prefix=/opt/headworks; else prefix=~/.local/lib/headworks; fi
    previous=''
    for argument; do
        [ "$previous" != --prefix ] || prefix=$argument
        case $argument in --prefix=*) prefix=${argument#*=} ;; esac
        previous=$argument
    done
    scratch=$prefix/.unpacked-$$
    mkdir -p "$scratch" || die "$prefix is not writable; choose another directory with --prefix"
    trap 'rm -rf "$scratch"; rmdir "$prefix" 2>/dev/null || :' EXIT
    echo "unpacking Headworks @VERSION@"
    payload | tar -xzf - -C "$scratch" --no-same-owner || die "unpacking failed; check the free space in $prefix"
    "$scratch/python/bin/python" -I -B -X utf8 -c '
import os, sys
sys.path.append(os.path.abspath(sys.argv.pop(1)))
from headworks.operations.self_update.bundle_installer import main
main()' "$scratch"/environment/lib/*/site-packages "$scratch" "@VERSION@" "$sha256" --prefix "$prefix" "$@"
}

trap 'exit 1' HUP INT TERM
case ${1:-} in
-h | --help) sed -n '2,/^set/s/^# \{0,1\}//p; /^set/q' "$bundle" ;;
--check) check ;;
--server) check; shift; set_up_server "$@" ;;
*) check; install_command "$@" ;;
esac
}
exit
