"""The duties of PID 1, for `hw up` as the command of a container.

They stay in the parent of a fork, because a process that reaps every child would take the exit statuses that
`subprocess` is waiting for.
"""

# ruff: noqa: TID251 (needs Linux)

import os
import signal

from headworks.cli.exit_with import KILLED

FORWARDED = frozenset({signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT})


def continue_in_child() -> None:
    """Return in a child. The parent reaps orphans, forwards stop signals, and exits with the child's status."""
    awaited = {*FORWARDED, signal.SIGCHLD}
    previous = signal.pthread_sigmask(signal.SIG_BLOCK, awaited)
    if (child := os.fork()) == 0:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous)
        return
    while True:
        received = signal.sigwaitinfo(awaited)
        is_from_terminal = received.si_code > 0  # the child has received it too
        if received.si_signo in FORWARDED and (received.si_signo == signal.SIGHUP or not is_from_terminal):
            os.kill(child, received.si_signo)
        while (reaped := os.waitpid(-1, os.WNOHANG))[0]:
            if reaped[0] == child:
                code = os.waitstatus_to_exitcode(reaped[1])
                os._exit(code if code >= 0 else KILLED - code)
