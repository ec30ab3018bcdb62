"""`logs.file`: a copy of a run's output in a file.

The copy is made inside the run, by `tee`. So the file is opened with the unit's own rights, and it is still written
while the system process is down. The shell replaces itself with the program, which keeps the run's PID.
"""

# `tee` ignores stop signals, and ends when the program closes its output. It is orphaned, so that a program that waits
# for all its children does not wait for it.
_SCRIPT = """
copy() { ( (trap '' HUP INT QUIT TERM USR1 USR2; PATH=/usr/bin:/bin; exec tee -a -- "$1" <"$2") & ); }
start() {
    (umask "$3" && command -p mkdir -p -- "${1%/*}/" && true >>"$1") || exit
    set -- "$1" "$2" "$(command -p mktemp -d)"
    [ -n "$3" ] && command -p mkfifo "$3/out" "$3/err" || exit
    copy "$1" "$3/out"
    if [ "$2" = merge ]; then
        exec >"$3/out" 2>&1
    else
        copy "$1" "$3/err" >&2
        exec >"$3/out" 2>"$3/err"
    fi
    command -p rm -r "$3"
}
start "$1" "$2" "$3"
shift 3
exec "$@"
"""


def copying_prefix(path: str, stderr: str, umask: int) -> list[str]:
    """The command prefix that appends the output to an absolute path. `stderr` is the unit's setting.

    `umask` applies to a new file and its directories, but not to the program.
    """
    return ["/bin/sh", "-c", _SCRIPT, "logs.file", path, stderr, f"{umask:03o}"]
