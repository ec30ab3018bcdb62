"""`hw node add`: joins a new machine to the cluster over SSH.

It runs the user's own `ssh`, with its keys, settings and prompts. The join token is sent on stdin, because any user of
a machine can read command lines. The token is created only after the remote machine has responded, so a wrong host name
changes nothing here.

* If Headworks is installed there, one connection runs `hw node join -`.
* On a bare machine, one connection copies `boot.sh` and its packages, and another runs it with a terminal for sudo.

Called by `cli/commands/node.py`.
"""

import io
import json
import os
import shlex
import subprocess
import sys
import tarfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Any

from headworks.errors import Error, NotFound, Refused, Unavailable, from_dict
from headworks.exit_codes import Exit
from headworks.native.accounts import account_named, effective_uid, groups_of
from headworks.nodes.setup_files import SCRIPT

MARK = "headworks-is-here:"  # distinguishes our line from login banners
SSH_FAILED, COMMAND_NOT_FOUND = 255, 127  # exit codes
RERUN_HINT = "see the error above; it is safe to rerun this command"
JOIN = """PATH=$PATH:$HOME/.local/bin; {hw} --version >/dev/null || exit 127; echo {mark}; \
exec {hw} node join - --json {options}"""
COPY = (
    """d=$(mktemp -d) || exit; echo "{mark}$d"; tar -xmf - -C "$d" && [ -s "$d/word" ] || {{ rm -rf "$d"; exit 1; }}"""
)
# Use sudo's PATH, even for root: a Python in the user's own directories could not run the service.
SET_UP = """trap {remove} EXIT; trap "exit 1" HUP INT TERM; sudo=; [ "$(id -u)" = 0 ] || sudo=sudo; \
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin; \
$sudo sh {folder}/{installer} --join - {options} < {folder}/word"""


class NewMachine:
    """A machine that is reachable over SSH. `invite` creates an invitation and returns its join token."""

    def __init__(self, ssh: str, host: str, invite: Callable[[], str]) -> None:
        if not host or host.startswith("-"):
            raise Refused(f"cannot connect to {host!r}", hint="use USER@HOST, as for ssh")
        try:
            self._ssh = shlex.split(ssh) or ["ssh"]
        except ValueError as error:
            raise Refused(f"cannot parse the command {ssh!r}: {error}") from error
        self._host, self._invite = host, invite

    def join(self, hw: str, options: Sequence[str]) -> dict[str, Any]:
        """Run `hw node join` on the machine and return its response."""
        with self._remote_script(JOIN.format(hw=hw, mark=MARK, options=shlex.join(options))) as (process, _):
            printed = process.communicate(f"{self._invite()}\n".encode())[0]
        try:
            response = json.loads(printed)
        except ValueError:
            raise self._failure(process.returncode) from None
        if process.returncode:
            error = from_dict(response)
            raise type(error)(
                f"cannot add {self._host}: joining the cluster failed", hint=RERUN_HINT, code=error.code, there=response
            )
        return dict(response)

    def set_up(self, files: Sequence[Path], options: Sequence[str]) -> int:
        """Install Headworks with `boot.sh` and join. Returns the script's exit status if the machine has joined."""
        with self._remote_script(COPY.format(mark=MARK)) as (process, directory), suppress(BrokenPipeError):
            assert process.stdin is not None
            _pack(process.stdin, files, self._invite())
            process.communicate()
        if process.returncode:
            raise self._failure(process.returncode)
        directory = shlex.quote(directory)
        installer = SCRIPT if files[0].name == SCRIPT else f"{shlex.quote(files[0].name)} --server"
        remove = shlex.quote(f"rm -rf {directory}")
        script = SET_UP.format(remove=remove, folder=directory, installer=installer, options=shlex.join(options))
        terminal = ["-t"] if sys.stdin.isatty() else []  # sudo may ask for a password
        with self._start(
            script, terminal, stdin=None if terminal else subprocess.DEVNULL, stdout=sys.stderr
        ) as process:
            code = process.wait()
        if code not in (Exit.OK, Exit.UNMET):  # UNMET: another web server holds port 443; a fix was printed
            raise self._failure(code)
        return code

    @contextmanager
    def _remote_script(self, script: str) -> Iterator[tuple[subprocess.Popen[bytes], str]]:
        """Start a remote script and wait for the mark. Yields the process and the rest of the mark's line."""
        with self._start(script, ["-T"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
            assert process.stdout is not None
            line = next((output for output in process.stdout if MARK.encode() in output), None)
            if line is None:
                raise self._failure(process.wait(), has_begun=False)
            yield process, os.fsdecode(line).partition(MARK)[2].strip()

    def _start(self, script: str, options: Sequence[str], **streams: Any) -> subprocess.Popen[bytes]:
        command = [self._ssh[0], *options, *self._ssh[1:], self._host, f"sh -c {shlex.quote(script)}"]
        try:
            return subprocess.Popen(command, **streams, **_as_caller())
        except OSError as error:
            hint = "install the OpenSSH client, or join manually with `hw node invite`"
            raise NotFound(f"cannot start {self._ssh[0]}: {error.strerror}", hint=hint) from error

    def _failure(self, code: int, *, has_begun: bool = True) -> Error:
        if code == SSH_FAILED:
            hint = f"test the connection with `{shlex.join([*self._ssh, self._host])}`; pass SSH options with `--ssh`"
            return Unavailable(f"cannot add {self._host}: ssh failed", hint=hint)
        if code == COMMAND_NOT_FOUND and not has_begun:
            hint = (
                "install Headworks there, specify its location with `--hw PATH`, or provision the server with "
                "`--setup DIRECTORY`"
            )
            return NotFound(f"cannot add {self._host}: Headworks was not found on the remote machine", hint=hint)
        return Error(f"cannot add {self._host}: the remote command exited with status {code}", hint=RERUN_HINT)


def _pack(stream: IO[bytes], files: Sequence[Path], join_token: str) -> None:
    """Write a tar stream of the files, relative to the first. The join token comes last, as proof of completeness."""
    with tarfile.open(fileobj=stream, mode="w|") as archive:
        for path in files:
            entry = tarfile.TarInfo(str(path.relative_to(files[0].parent)))
            entry.size, entry.mode = path.stat().st_size, 0o755 if path.name == SCRIPT else 0o644
            with path.open("rb") as content:
                archive.addfile(entry, content)
        entry, line = tarfile.TarInfo("word"), f"{join_token}\n".encode()
        entry.size, entry.mode = len(line), 0o600
        archive.addfile(entry, io.BytesIO(line))


def _as_caller() -> dict[str, Any]:
    """Popen arguments that run ssh as the user who invoked sudo, who owns the keys and known hosts."""
    if effective_uid() == 0 and (name := os.environ.get("SUDO_USER")):
        with suppress(KeyError):
            user = account_named(name)
            env = {**os.environ, "HOME": user.pw_dir, "USER": name, "LOGNAME": name}
            groups = groups_of(name, user.pw_gid)
            return {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": groups, "env": env}
    return {}
