"""A selector loop for any number of sockets, which serves the pipes of subprocesses from threads."""

import asyncio
import selectors
import subprocess
import sys
import threading
from collections.abc import Callable, Coroutine
from contextlib import suppress
from queue import SimpleQueue
from typing import IO, Any

from headworks.native.windows import polling

assert sys.platform == "win32"

READ_BYTES = 1 << 16
_MASKS = {
    selectors.EVENT_READ: polling.READ,
    selectors.EVENT_WRITE: polling.WRITE,
    selectors.EVENT_READ | selectors.EVENT_WRITE: polling.READ | polling.WRITE,
}
_EVENTS = {mask: events for events, mask in _MASKS.items()}


def new_loop() -> asyncio.AbstractEventLoop:
    """Like `asyncio.new_event_loop`."""
    return _SelectorLoop(_UnlimitedSelector())


def run[T](main: Coroutine[Any, Any, T]) -> T:
    """Like `asyncio.run`."""
    with asyncio.Runner(loop_factory=new_loop) as runner:
        return runner.run(main)


class _UnlimitedSelector(selectors.SelectSelector):
    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        keys = {key.fd: key for key in self.get_map().values()}
        masks = {fd: _MASKS[key.events] for fd, key in keys.items()}
        return [(keys[fd], _EVENTS[mask]) for fd, mask in polling.wait(masks, timeout)]


class _SelectorLoop(asyncio.SelectorEventLoop):
    async def subprocess_exec(self, protocol_factory: Any, program: Any, *args: Any, **options: Any) -> Any:
        protocol = protocol_factory()
        transport = _ChildTransport(subprocess.Popen([program, *args], bufsize=0, **options), protocol)
        protocol.connection_made(transport)
        return transport, protocol


def _start_thread(target: Callable[..., None], *args: object) -> None:
    """Run `target(notify, *args)`, where `notify` schedules a call in the current loop."""
    loop = asyncio.get_running_loop()

    def notify(call: Callable[..., object], *arguments: object) -> None:
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(call, *arguments)

    threading.Thread(target=target, args=(notify, *args), daemon=True).start()


class _ChildTransport(asyncio.SubprocessTransport):
    def __init__(self, process: subprocess.Popen[bytes], protocol: asyncio.SubprocessProtocol) -> None:
        super().__init__({"subprocess": process})
        self._process = process
        self._exited = asyncio.Event()
        self._stdin = None if process.stdin is None else _ChildInput(process.stdin, protocol)
        outputs = {1: process.stdout, 2: process.stderr}
        self._outputs = {fd: _ChildOutput(fd, pipe, protocol) for fd, pipe in outputs.items() if pipe is not None}
        _start_thread(self._watch, protocol)

    def _watch(self, notify: Callable[..., None], protocol: asyncio.SubprocessProtocol) -> None:
        self._process.wait()
        if self._stdin is not None:
            self._stdin.close()
        for output in self._outputs.values():
            notify(output.drain)
        notify(protocol.process_exited)
        notify(self._exited.set)

    async def _wait(self) -> int:
        """Called by `asyncio.subprocess.Process.wait`."""
        await self._exited.wait()
        return self._process.returncode

    def get_pid(self) -> int:
        return self._process.pid

    def get_returncode(self) -> int | None:
        return self._process.returncode

    def get_pipe_transport(self, fd: int) -> asyncio.BaseTransport | None:
        return self._outputs.get(fd) if fd else self._stdin

    def kill(self) -> None:
        self._process.kill()

    terminate = close = kill


class _ChildInput(asyncio.WriteTransport):
    """The child's stdin, without flow control."""

    def __init__(self, pipe: IO[bytes], protocol: asyncio.SubprocessProtocol) -> None:
        super().__init__()
        self._queue: SimpleQueue[bytes | None] = SimpleQueue()
        self._is_closing = False
        _start_thread(self._copy, pipe, protocol)

    def _copy(self, notify: Callable[..., None], pipe: IO[bytes], protocol: asyncio.SubprocessProtocol) -> None:
        with suppress(OSError), pipe:
            while (data := self._queue.get()) is not None:
                while data:
                    data = data[pipe.write(data) :]
        notify(protocol.pipe_connection_lost, 0, None)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if not self._is_closing:
            self._queue.put(bytes(data))

    def is_closing(self) -> bool:
        return self._is_closing

    def close(self) -> None:
        self._is_closing = True
        self._queue.put(None)


class _ChildOutput(asyncio.ReadTransport):
    """The child's stdout or stderr."""

    def __init__(self, fd: int, pipe: IO[bytes], protocol: asyncio.SubprocessProtocol) -> None:
        super().__init__()
        self._may_read = threading.Event()
        self._may_read.set()
        self._is_draining = False
        _start_thread(self._copy, fd, pipe, protocol)

    def _copy(self, notify: Callable[..., None], fd: int, pipe: IO[bytes], protocol: Any) -> None:
        with suppress(OSError), pipe:
            while self._may_read.wait() and (data := pipe.read(READ_BYTES)):
                notify(protocol.pipe_data_received, fd, data)
        notify(protocol.pipe_connection_lost, fd, None)

    def pause_reading(self) -> None:
        if not self._is_draining:
            self._may_read.clear()

    def resume_reading(self) -> None:
        self._may_read.set()

    def drain(self) -> None:
        """Read to the end even if nobody consumes the data, so that the thread exits."""
        self._is_draining = True
        self._may_read.set()

    close = drain
