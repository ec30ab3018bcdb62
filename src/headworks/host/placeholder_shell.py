"""The shell scripts of a placeholder, and the identity of the worker that it may join.

An interpreter takes 0.1 s to start, so a stage joins a running worker from the shell. The stages that may share a
worker share a *door*, which is a directory of FIFOs. A shell locks it, and then:

    creates PID.requests, PID.replies and PID.lifeline
    writes its PID to `in`
    reads its PID and that of the worker from `out`: 0 if the worker refuses, and end of file if there is none
    if its previous worker has crashed, takes the new counts of `note_worker_exit` from the same line

If that fails, it executes the stage's command and passes the lock on. The interpreter finds or starts a worker, and
gives it the door. So one interpreter starts for each worker, while the other shells wait.

A worker also exits on purpose when its code is replaced, so its shells then leave the choice to an interpreter.

Read next: `stage/placeholder.py` for the interpreter, and `stage/worker_door.py` for the worker's end.
"""

import hashlib
import os
import time
from collections.abc import Mapping, MutableMapping, Sequence

from headworks.host.stage_workers import RESTARTS_VARIABLE, RULES_VARIABLE, WORKER_ARGUMENT

CRASHES_MAX, CRASHES_S = 4, 600.0  # after so many crashes of the worker in this time, the stages are separated
CRASHES_VARIABLE = "HEADWORKS_WORKER_CRASHES"  # their monotonic times
EXIT_VARIABLE = "HEADWORKS_WORKER_EXIT"  # set by the shell: `restart REASON` or `crash`
DOOR_VARIABLE = "HEADWORKS_WORKER_DOOR"  # set by the shell if it passes on the lock of this door
DOOR_LOCK_FD = 9
DOOR_WAIT_S = 300  # for the lock; hundreds of shells may be waiting on an overloaded machine
DOORS = "doors"  # their parent, in the directory of the workers
RUN_VARIABLES = (
    "HEADWORKS_UNIT", "HEADWORKS_INSTANCE", "HEADWORKS_RUN", "HEADWORKS_TOKEN", "HEADWORKS_STAGE", RESTARTS_VARIABLE,
    RULES_VARIABLE, "NOTIFY_SOCKET",
)  # fmt: skip
UNUSED_VARIABLES = (
    CRASHES_VARIABLE, "WATCHDOG_USEC", "LISTEN_FDS", "LISTEN_FDNAMES", "LISTEN_PID", "PORT", "FENCE_TOKEN",
    "PWD", "OLDPWD", "SHLVL", "_",
)  # fmt: skip

# Opening a FIFO for reading blocks unless it has a writer, so descriptor 3 is one for a moment.
_JOIN_SCRIPT = f"""hw_door=$1 hw_wait=$2 hw_join=$3 hw_own=$1/$$; shift 3
case ${EXIT_VARIABLE} in restart*) exec "$@";; esac
hw_knock() {{
  [ -p "$hw_door/in" ] && command -p mkfifo "$hw_own.requests" "$hw_own.replies" "$hw_own.lifeline" 2>&- &&
  command exec 3<>"$hw_door/out" && command exec 4<"$hw_door/out" &&
  command exec 3<>"$hw_own.replies" && command exec 5<"$hw_own.replies" &&
  command exec 3<>"$hw_door/in" 7<>"$hw_own.lifeline" 8<>"$hw_own.requests" && echo $$ >&3 || return
  while read -r hw_pid hw_worker hw_restarts hw_crashes <&4; do
    [ "$hw_pid" = $$ ] && {{ [ "$hw_worker" != 0 ]; return; }}
  done
  return 1
}}
command exec {DOOR_LOCK_FD}<"$hw_door" && command -p flock -w {DOOR_WAIT_S} {DOOR_LOCK_FD} 2>&- ||
  exec "$@" {DOOR_LOCK_FD}<&-
if hw_knock; then
  unset {EXIT_VARIABLE}
  export {RESTARTS_VARIABLE}="$hw_restarts" {CRASHES_VARIABLE}="$hw_crashes"
  set -- /bin/sh -c "$hw_join" headworks-stage "$hw_door" "$hw_wait" "$hw_join" "$@"
  exec /bin/sh -c "$hw_wait" "{WORKER_ARGUMENT}$hw_worker" "$@" <&5 3>&- 4<&- 5<&- {DOOR_LOCK_FD}<&-
fi
export {DOOR_VARIABLE}="$hw_door"
exec "$@" 3>&- 4<&- 5<&- 7>&- 8>&-"""


def wait_script(requests_fd: int = 0, closing: str = "") -> str:
    """The script that relays the stop and the exit status. It reads the worker's replies from stdin.

    If the worker exits, it executes its arguments, with the redirections in `closing`.
    """
    return (
        f"trap '' PIPE; trap 'hw_stop=1 hw_signal=1; echo stop >&{requests_fd} 2>&-' TERM INT; hw_stop= hw_exit=crash; "
        f"echo start >&{requests_fd} 2>&-; "
        'while hw_signal=; read -r hw_line || [ "$hw_signal" ]; do '
        'case $hw_line in [0-9]*) exit "$hw_line";; restart*) hw_exit=$hw_line;; esac; done; '
        f'[ "$hw_stop" ] && exit 1; export {EXIT_VARIABLE}="$hw_exit"; exec "$@" {closing}'
    )


def joining_command(door: str, command: Sequence[str]) -> list[str]:
    """The command line that joins the worker behind a door, or else executes the stage's `command`."""
    return ["/bin/sh", "-c", _JOIN_SCRIPT, "headworks-stage", door, wait_script(8, "7>&- 8>&-"), _JOIN_SCRIPT, *command]


def note_worker_exit(environment: MutableMapping[str, str]) -> str:
    """Count the exit of the run's previous worker, if it had one, and return the line for its log."""
    if not (cause := environment.pop(EXIT_VARIABLE, "")):
        return ""
    now = time.monotonic()
    crashes = [at for at in map(float, environment.get(CRASHES_VARIABLE, "").split()) if now - at < CRASHES_S]
    if cause == "crash":
        crashes.append(now)
    environment[CRASHES_VARIABLE] = " ".join(map(str, crashes))
    environment[RESTARTS_VARIABLE] = f"{int(environment.get(RESTARTS_VARIABLE) or 0) + 1:+}"
    event = "was killed or has crashed" if cause == "crash" else f"was restarted because {cause.partition(' ')[2]}"
    return f"the shared worker {event}; resuming from the last commit\n"


def has_crashed_too_often(environment: Mapping[str, str]) -> bool:
    """Whether the run must leave the workers. Call `note_worker_exit` first."""
    return len(environment.get(CRASHES_VARIABLE, "").split()) >= CRASHES_MAX


def shared_environment(environment: Mapping[str, str]) -> dict[str, str]:
    """The variables of a run that its worker must have too."""
    return {name: value for name, value in environment.items() if name not in RUN_VARIABLES + UNUSED_VARIABLES}


def worker_name(code: object, directory: str, environment: Mapping[str, str]) -> str:
    """Equal for stages whose process-wide state is equal: code, working directory and environment, including the app.

    So libraries may read the environment, and a stage that starts after an update never runs the previous code.
    """
    status = os.stat(directory)
    state = (code, status.st_dev, status.st_ino, sorted(shared_environment(environment).items()))
    return hashlib.blake2b(ascii(state).encode(), digest_size=8).hexdigest()
