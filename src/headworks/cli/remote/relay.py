"""Runs a command in a child process on the server, and relays its streams, signals and exit status.

The child may replace itself, as `hw exec` does. It is terminated when the connection is lost or the grant ends.
"""

# ruff: noqa: TID251 (runs on the server)

import fcntl
import json
import os
import select
import signal
import socket
import termios
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from headworks.cli.remote import protocol
from headworks.cli.remote.caller import TUNNEL_FILE
from headworks.cli.remote.protocol import REQUESTS, STDERR, STDIN, STDOUT, FrameChannel, FrameLink, in_thread
from headworks.exit_codes import Exit

SIGNALS = ("SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT")
SILENCE_S_MAX = 120.0
KILL_AFTER_S = 90.0  # lets a configuration change finish
LAST_MESSAGE_S = 2.0
CONNECT_S = 10.0


class CommandRelay:
    """Create it before the fork. The child then calls `enter`, and the parent `run`."""

    def __init__(self, link: FrameLink, hello: dict[str, Any], scratch: Path) -> None:
        self._link = link
        self._scratch = scratch
        self._pid = 0
        self._status = 0
        self._heard_at = time.monotonic()
        self._has_exited = threading.Event()
        self._is_done = threading.Event()
        self._is_cut_off = self._is_revoked = False
        self._requests, self._child_requests = socket.socketpair()
        self._master = self._slave = -1
        if hello["terminals"]:
            self._master, self._slave = os.openpty()
            mode = termios.tcgetattr(self._slave)
            mode[1] &= ~termios.OPOST
            termios.tcsetattr(self._slave, termios.TCSANOW, mode)
            self._resize(hello["size"])
        self._own_fds: dict[int, int] = {}
        self._child_fds: dict[int, int] = {}
        for fd in (STDIN, STDOUT, STDERR):
            if fd in hello["terminals"]:
                self._own_fds[fd], self._child_fds[fd] = self._master, self._slave
            elif fd == STDIN:
                self._child_fds[fd], self._own_fds[fd] = os.pipe()
            elif fd == STDERR and hello["merged"]:  # one pipe keeps the order of `2>&1`
                self._own_fds[fd], self._child_fds[fd] = self._own_fds[STDOUT], self._child_fds[STDOUT]
            else:
                self._own_fds[fd], self._child_fds[fd] = os.pipe()

    def enter(self) -> socket.socket:
        """Take over the standard streams. Returns the socket for requests to the client."""
        os.setsid()
        if self._slave >= 0:
            fcntl.ioctl(self._slave, termios.TIOCSCTTY, 0)
        for fd, source in self._child_fds.items():
            os.dup2(source, fd)
        for fd in {*self._own_fds.values(), *self._child_fds.values()}:
            os.close(fd)
        self._requests.close()
        return self._child_requests

    def run(self, pid: int, messages: Iterator[dict[str, Any]]) -> None:
        """Relay until the child has exited."""
        self._pid = pid
        self._child_requests.close()
        for fd in set(self._child_fds.values()):
            os.close(fd)
        outputs = {self._own_fds[fd]: fd for fd in (STDERR, STDOUT)}
        senders = [self._start_sender(self._link.channels[number], fd) for fd, number in outputs.items()]
        if self._master >= 0 and self._master not in outputs:  # prompts and echo
            senders.append(self._start_sender(self._link.channels[STDERR], self._master))
        in_thread(self._feed_stdin)
        in_thread(protocol.splice, self._link.channels[REQUESTS], self._requests)
        in_thread(self._listen, messages)
        in_thread(self._wait, senders)
        while not self._is_done.wait(protocol.HEARTBEAT_S):
            if time.monotonic() - self._heard_at > SILENCE_S_MAX:
                self.cut_off()
        if not self._is_cut_off:
            self._link.send_message(exit=self._status)
            return
        self._signal(signal.SIGTERM)
        self._signal(signal.SIGHUP)  # an interactive shell ignores SIGTERM
        for channel in list(self._link.channels.values()):
            channel.on_stop = lambda: None
            channel.receive(protocol.STOP)
        if self._is_revoked:
            in_thread(partial(self._link.send_message, exit=Exit.DENIED, revoked=True)).join(LAST_MESSAGE_S)
        self._has_exited.wait(KILL_AFTER_S)
        self._signal(signal.SIGKILL)

    def cut_off(self, *, is_revoked: bool = False) -> None:
        """Stop relaying in both directions, and terminate the command."""
        self._is_revoked |= is_revoked
        self._is_cut_off = True
        self._link.is_listening = False
        self._is_done.set()

    def _wait(self, senders: list[threading.Thread]) -> None:
        result = os.waitid(os.P_PID, self._pid, os.WEXITED | os.WNOWAIT)  # the zombie reserves the group's ID
        assert result is not None
        self._status = result.si_status + (0 if result.si_code == os.CLD_EXITED else 128)
        self._has_exited.set()
        for sender in senders:
            sender.join()
        self._is_done.set()

    def _start_sender(self, channel: FrameChannel, fd: int) -> threading.Thread:
        stopped = os.eventfd(0)
        channel.on_stop = partial(os.eventfd_write, stopped, 1)
        return in_thread(self._send_output, channel, fd, stopped)

    def _send_output(self, channel: FrameChannel, fd: int, stopped: int) -> None:
        """If the client's reader exits, the command gets a broken pipe. After `cut_off`, output is discarded."""
        poller = select.poll()
        poller.register(fd, select.POLLIN)
        poller.register(stopped, select.POLLIN)
        with suppress(OSError):
            while stopped not in dict(poller.poll()) and (data := os.read(fd, protocol.CHUNK_BYTES)):
                with suppress(BrokenPipeError):
                    channel.write(data)
        if fd != self._master:
            os.close(fd)

    def _feed_stdin(self) -> None:
        self._link.channels[STDIN].drain(partial(protocol.write_fully, self._own_fds[STDIN]))
        if self._own_fds[STDIN] != self._master:
            os.close(self._own_fds[STDIN])

    def _listen(self, messages: Iterator[dict[str, Any]]) -> None:
        with suppress(TypeError, ValueError, OverflowError):
            for message in messages:
                self._heard_at = time.monotonic()
                if message.get("signal") in SIGNALS:
                    self._signal(signal.Signals[message["signal"]])
                if "size" in message:
                    self._resize(message["size"])
                if "tunnel" in message and (channel := self._link.open_channel(int(message["tunnel"]))):
                    in_thread(self._tunnel, channel)
        self.cut_off()

    def _tunnel(self, channel: FrameChannel) -> None:
        try:
            host, port = json.loads((self._scratch / TUNNEL_FILE).read_bytes())
            connection = socket.create_connection((host, port), CONNECT_S)
        except OSError, ValueError:
            self._link.send(protocol.END, channel.number)
            self._link.send(protocol.STOP, channel.number)
            del self._link.channels[channel.number]
            return
        connection.settimeout(None)
        protocol.splice(channel, connection)

    def _resize(self, size: list[int]) -> None:
        if self._master >= 0:
            rows, columns = size
            termios.tcsetwinsize(self._master, (rows, columns))

    def _signal(self, number: int) -> None:
        with suppress(PermissionError):
            try:
                os.killpg(self._pid, number)
            except ProcessLookupError:  # the child has not started its session yet
                os.kill(self._pid, number)
