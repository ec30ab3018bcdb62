"""Runs `ssh`, and connects this process's streams, signals and files to the command on the server."""

import json
import os
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from functools import partial
from itertools import count
from typing import IO, Any
lazy import socket

from headworks.cli.remote import protocol
from headworks.cli.remote.address import SERVE_OPTION, SshAddress, parse_address
from headworks.cli.remote.multiplexing import sharing_options
from headworks.cli.remote.protocol import REQUESTS, STDERR, STDIN, STDOUT, FrameLink, in_thread
from headworks.errors import Denied, Error, Refused, Unavailable
from headworks.exit_codes import Exit
from headworks.native import terminals
from headworks.native.paths import split_command
lazy from headworks.cli.remote.backup_download import download_backup, file_position
lazy from headworks.cli.remote.checkout import LocalFiles
lazy from headworks.foundation.local_users import ROOT, owner
lazy from headworks.native.accounts import real_uid

PROGRAM = 'env PATH="$PATH:$HOME/.local/bin:/usr/local/bin" hw'  # a non-interactive shell reads no profile
SSH_OPTIONS = ("-T", "-oServerAliveInterval=15", "-oRemoteCommand=none", "-oClearAllForwardings=yes")
SSH_FAILED = 255
SIGNALLED = 128  # a wrapper of ssh exits with this plus the number of the signal
BANNER_LINES_MAX = 1000


def run_remotely(address: str, arguments: list[str]) -> int:
    """Run a command on the server and return its exit status."""
    try:
        run = partial(_run, parse_address(address))
        if arguments[0] == "backup" and (position := file_position(arguments)):
            return download_backup(arguments, position, run)
        return run(arguments)
    except KeyboardInterrupt:
        return Exit.INTERRUPTED
    except Error as error:
        with suppress(OSError):
            if "--json" in arguments and error.detail.get("unsent"):
                print(json.dumps({"schema": "hw.error/1", **error.to_dict()}), flush=True)
            print(f"hw: {error.message}", *error.hint.splitlines(), sep="\n  ", file=sys.stderr, flush=True)
        return error.exit_code


def _run(address: SshAddress, arguments: list[str], output: IO[bytes] | None = None) -> int:
    """`output` takes the place of stdout."""
    try:
        ssh = split_command(os.environ.get("HEADWORKS_SSH") or "ssh") + (["-p", address.port] if address.port else [])
        ssh += [*sharing_options(ssh, address.destination), *SSH_OPTIONS]
        command = [*ssh, address.destination, f"{address.program or PROGRAM} {SERVE_OPTION}"]
        process = terminals.start_without_interrupts(command)
    except (OSError, ValueError) as error:
        raise Refused(f"cannot run ssh: {error}", hint="install OpenSSH, or correct HEADWORKS_SSH") from None
    assert process.stdin is not None and process.stdout is not None
    try:
        link = FrameLink(process.stdout, process.stdin.fileno())
        surroundings = _surroundings(uses_stdout=output is None)
        link.send_message(version=protocol.VERSION, arguments=arguments, home=address.home, **surroundings)
        if _is_greeted(process.stdout):
            return _ClientSession(link, arguments, output).run(address.destination)
        status = process.wait()
    finally:
        process.terminate()
    if status == Exit.DENIED:  # a shared connection would keep the revoked grant, even if the key gets a new one
        subprocess.run([*ssh, "-O", "stop", address.destination], capture_output=True, check=False)
        return status
    if status == SSH_FAILED:
        hint = "check the address, and that your key has an account or a valid grant there"
        raise Unavailable(f"cannot connect to {address.destination} over SSH", hint=hint, unsent=True)
    if status < 0 or status > SIGNALLED or status == Exit.TIMEOUT:
        message = f"cannot connect to {address.destination}: ssh was interrupted"
        raise Unavailable(message, hint="check `hw status`, and try again", unsent=True)
    hint = "the server needs a version with remote operation; if it is not on PATH, add ?hw=PATH to the address"
    raise Unavailable(f"cannot start hw on {address.destination}", hint=hint, unsent=True)


def _is_greeted(source: IO[bytes]) -> bool:
    """Skip the output of the server's shell startup files."""
    for _ in range(BANNER_LINES_MAX):
        line = source.readline(protocol.CHUNK_BYTES)
        if not line or line == b"%s%d\n" % (protocol.GREETING, protocol.VERSION):
            return bool(line)
        if line.startswith(protocol.GREETING):
            break
    raise Refused("cannot use the server: its protocol differs", hint="install the same version on both machines")


def _surroundings(*, uses_stdout: bool) -> dict[str, Any]:
    is_merged = False
    with suppress(OSError):
        is_merged = uses_stdout and terminals.is_output_merged()
    streams = (STDIN, STDOUT, STDERR) if uses_stdout else (STDIN, STDERR)
    return {
        "terminals": [fd for fd in streams if terminals.is_terminal(fd)],
        "size": _size(),
        "merged": is_merged,
        "variables": {name: os.environ[name] for name in protocol.TERMINAL_VARIABLES if name in os.environ},
        "user": next(filter(None, map(os.environ.get, ("LOGNAME", "USER", "USERNAME"))), ""),
    }


def _size() -> tuple[int, int]:
    for fd in (STDOUT, STDERR, STDIN):
        with suppress(OSError):
            columns, rows = os.get_terminal_size(fd)
            return rows, columns
    return 0, 0


class _ClientSession:
    def __init__(self, link: FrameLink, arguments: list[str], output: IO[bytes] | None) -> None:
        self._link = link
        self._arguments = arguments
        self._output = output
        self._cleanup = ExitStack()
        self._output_error: OSError | None = None

    def run(self, server: str) -> int:
        link = self._link
        terminals.forward_signals(lambda name: link.send_message(signal=name), lambda: link.send_message(size=_size()))
        writers = [in_thread(self._print, fd) for fd in (STDOUT, STDERR)]
        for task in (self._serve_requests, self._send_heartbeats, self._watch_stdout):
            in_thread(task)
        with self._cleanup:
            result = next((message for message in link.messages() if "exit" in message), None)
            for fd, writer in zip((STDOUT, STDERR), writers, strict=True):
                link.channels[fd].receive(protocol.END)
                writer.join()
        if result is None:
            hint = "a change that was already submitted continues; check `hw status`"
            raise Unavailable(f"cannot continue: the connection to {server} was lost", hint=hint)
        if result.get("revoked"):
            raise Denied("cannot continue: your grant was revoked or has expired")
        if self._output_error is not None:
            raise Error(f"cannot write the output: {str(self._output_error.strerror).lower()}")
        return int(result["exit"])

    def _print(self, fd: int) -> None:
        if fd == STDOUT and self._output is not None:
            self._output_error = self._link.channels[fd].drain(self._output.write)
            return
        error = self._link.channels[fd].drain(partial(protocol.write_fully, fd))
        if fd == STDOUT and error is not None and not terminals.is_broken_pipe(error):
            self._output_error = error

    def _watch_stdout(self) -> None:
        if self._output is None and terminals.wait_for_hangup(STDOUT):
            self._link.send(protocol.STOP, STDOUT)

    def _send_heartbeats(self) -> None:
        while True:
            time.sleep(protocol.HEARTBEAT_S)
            self._link.send_message()

    def _serve_requests(self) -> None:
        channel = self._link.channels[REQUESTS]
        checkout = None
        line = b""
        while len(line) <= protocol.MESSAGE_BYTES_MAX and (chunk := channel.read()):
            line += chunk
            if not line.endswith(b"\n"):
                continue
            request = json.loads(line)
            line = b""
            if request["kind"] == "stdin":
                self._forward_stdin()
                channel.write(b"{}\n")
            elif request["kind"] == "listen" and self._arguments[0] == "console":
                channel.write(b'{"port": %d}\n' % self._listen())
            else:
                checkout = checkout or LocalFiles(self._arguments)
                with suppress(BrokenPipeError):
                    checkout.respond(request, channel.write)

    def _forward_stdin(self) -> None:
        """Only on request, so that other commands leave the input of a shell loop alone."""
        if terminals.is_terminal(STDIN):
            self._cleanup.enter_context(terminals.raw_input_mode())
        in_thread(self._link.channels[STDIN].fill, self._read_stdin)

    def _read_stdin(self, size: int) -> bytes:
        while True:
            try:
                return terminals.read_input(size)
            except BlockingIOError:
                time.sleep(0.01)

    def _listen(self) -> int:
        listener = socket.create_server(("127.0.0.1", 0))
        in_thread(self._accept, listener)
        return int(listener.getsockname()[1])

    def _accept(self, listener: socket.socket) -> None:
        """On the server, the tunnel belongs to the platform's user, so other users of this machine cannot share it."""
        for number in count(protocol.FIRST_TUNNEL):
            connection, _ = listener.accept()
            if owner(connection) in (ROOT, real_uid()) and (channel := self._link.open_channel(number)):
                self._link.send_message(tunnel=number)
                in_thread(protocol.splice, channel, connection)
            else:
                connection.close()
