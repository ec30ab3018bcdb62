"""Runs one `hw` or shell command in a child process.

The child is forked from this process, which has already imported the CLI. `ps` thus takes milliseconds, and a command
that hangs, crashes or times out affects no other. Forking is safe because a session is single-threaded. The child must
not release the parent's resources, so it never returns and disables garbage collection.

Used by `executor.py`.
"""

import asyncio
import codecs
import gc
import os
import shlex
import signal
import sys
import time
import traceback
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NoReturn

from headworks.errors import Refused
from headworks.host.process_exit import wait_for_exit
from headworks.native.files import open_descriptor
lazy from headworks.cli.commands import history, logs, ps, run, status, units, why
lazy from headworks.cli.main import main

READ_BYTES = 1 << 16
LOCK_FD = 63  # boot's run lock, held while any process of the run is alive
FILES_MAX = 65_536
KILL_GRACE_S = 0.3  # grace period for a command that has timed out
CANCEL_REPEAT_S = 0.3  # a cancellation this early is repeated, because a forking shell can miss the signal
UNSUPPORTED_COMMANDS = {  # commands that need a terminal, or would wait for this session to end
    "session": "sessions cannot be nested",
    "top": "it needs its own terminal; use `every 2s: ps`",
    "up": "run it from your shell",
    "down": "it would wait for this session to end; run it from your shell",
}
OnOutput = Callable[[str, str], None]  # (stream, text)


@dataclass(slots=True)
class CommandContext:
    """The user's working directory and terminal settings, which commands run with."""

    home: str
    folder: str = "/"
    columns: int = 0  # terminal width; 0 without a terminal
    colour: bool = False
    more: dict[str, str] = field(default_factory=dict)

    def environment(self) -> dict[str, str]:
        """The variables added to a command's environment."""
        width = {"HEADWORKS_COLUMNS": str(self.columns)} if self.columns else {}
        colour = {} if self.colour else {"NO_COLOR": "1"}
        return {"HEADWORKS_HOME": self.home, **width, **colour, **self.more}


class Command:
    """A running command."""

    def __init__(self, text: str, context: CommandContext, extra: Mapping[str, str], on_output: OnOutput) -> None:
        argv = None if text.startswith("!") else _parse_argv(text)
        self._on_output = on_output
        self._pipes: dict[int, tuple[str, codecs.IncrementalDecoder]] = {}
        self._started_at, self._cancel_timers = time.monotonic(), list[asyncio.TimerHandle]()
        pipes = {name: os.pipe() for name in ("out", "err")}
        old_mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})  # the child unblocks it when ready
        self.pid = os.fork()
        if self.pid == 0:
            _run_child(text, argv, context, {**context.environment(), **extra}, (pipes["out"][1], pipes["err"][1]))
        signal.pthread_sigmask(signal.SIG_SETMASK, old_mask)
        with suppress(OSError):
            os.setpgid(self.pid, self.pid)  # set in both processes to avoid a race
        for name, (read_fd, write_fd) in pipes.items():
            os.close(write_fd)
            os.set_blocking(read_fd, False)
            self._pipes[read_fd] = (name, codecs.getincrementaldecoder("utf-8")("replace"))
            asyncio.get_running_loop().add_reader(read_fd, self._read, read_fd)

    def _read(self, descriptor: int) -> bool:
        """Read the available output. Returns False if there is none."""
        if descriptor not in self._pipes:
            return False
        name, decoder = self._pipes[descriptor]
        try:
            data = os.read(descriptor, READ_BYTES)
        except BlockingIOError:
            return False
        if text := decoder.decode(data, final=not data):
            self._on_output(name, text)
        if not data:
            self._close(descriptor)
        return bool(data)

    def _close(self, descriptor: int) -> None:
        if self._pipes.pop(descriptor, None):
            asyncio.get_running_loop().remove_reader(descriptor)
            os.close(descriptor)

    async def wait(self, timeout_s: float | None) -> int | None:
        """Wait for the command and return its exit status, or None if it timed out."""
        exited = asyncio.create_task(wait_for_exit(self.pid))
        try:
            timed_out = not (await asyncio.wait([exited], timeout=timeout_s))[0]
            if timed_out:
                self.cancel()
                await asyncio.wait([exited], timeout=KILL_GRACE_S)
        finally:
            exited.cancel()
            for timer in self._cancel_timers:
                timer.cancel()
            self._kill(signal.SIGKILL)  # also kills leftover children
            _, status = os.waitpid(self.pid, 0)
            for descriptor in list(self._pipes):
                while self._read(descriptor):
                    pass
                self._close(descriptor)
        code = os.waitstatus_to_exitcode(status)
        return None if timed_out else code if code >= 0 else 128 - code

    def cancel(self) -> None:
        """Send SIGINT, like Ctrl-C."""
        self._kill(signal.SIGINT)
        if time.monotonic() - self._started_at < CANCEL_REPEAT_S:
            timer = asyncio.get_running_loop().call_later(CANCEL_REPEAT_S, self._kill, signal.SIGINT)
            self._cancel_timers.append(timer)

    def _kill(self, signum: signal.Signals) -> None:
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self.pid, signum)


def _parse_argv(text: str) -> list[str]:
    try:
        argv = shlex.split(text)
    except ValueError as error:
        raise Refused(f"cannot parse the command: {error}", hint="check for a missing quotation mark") from None
    argv = argv[1:] if argv[:1] in (["hw"], ["headworks"]) else argv
    if not argv:
        raise Refused("cannot run: no command given", hint="enter `help` to list commands")
    if argv[0] in UNSUPPORTED_COMMANDS:
        raise Refused(f"cannot run `{argv[0]}` in a session: {UNSUPPORTED_COMMANDS[argv[0]]}")
    return argv


def _run_child(
    text: str, argv: list[str] | None, context: CommandContext, env: dict[str, str], outputs: tuple[int, int]
) -> NoReturn:
    """Run the command in the forked child, and exit."""
    code = 1
    try:
        gc.disable()
        os.setpgid(0, 0)
        signal.set_wakeup_fd(-1)
        for signum in (signal.SIGTERM, signal.SIGHUP, signal.SIGPIPE, signal.SIGCHLD):
            signal.signal(signum, signal.SIG_DFL)
        signal.signal(signal.SIGINT, signal.default_int_handler if argv else signal.SIG_DFL)
        os.dup2(open_descriptor(os.devnull, os.O_RDONLY), 0)
        os.dup2(outputs[0], 1)
        os.dup2(outputs[1], 2)
        os.closerange(3, LOCK_FD)
        os.closerange(LOCK_FD + 1, FILES_MAX)
        os.environ.update(env)
        with suppress(OSError):
            os.chdir(context.folder)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})
        if argv is None:
            os.execve("/bin/sh", ["sh", "-c", text[1:].strip()], os.environ)
        code = main(argv)
        sys.stdout.flush()
        sys.stderr.flush()
    except KeyboardInterrupt:
        code = 130
    except BaseException:
        traceback.print_exc()
        sys.stderr.flush()
    finally:
        os._exit(code)


def import_commands() -> None:
    """Import the common commands, so that forked children inherit them."""
    assert all((history, logs, ps, run, status, units, why))
