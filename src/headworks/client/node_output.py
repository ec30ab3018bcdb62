"""Reads the logs of other nodes, yielding the same lines that `host/output/reader.py` reads from local files.

    opened, failed = open_all(identity, [Source(Peer("edge-1", "10.0.0.7:7443"), ["api"])], {"tail": 100})
    for line in opened[0].past(): …                     # the existing lines
    with AllFollower(…) as follower: …                  # like `Follower`, across all nodes

Remote runs have names such as `main/api#7@edge-1`. The wire format is in `host/output/stream.py`.
"""

# ruff: noqa: TID251 (needs Linux)
import json
import re
import select
import ssl
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from heapq import merge
from operator import attrgetter
from pathlib import Path
from queue import SimpleQueue
from threading import Thread
from typing import Any, NamedTuple

from headworks.errors import Error, NotFound, Unavailable, from_dict
from headworks.foundation import http_client
from headworks.host.output.follower import Follower
from headworks.host.output.lines import Line
from headworks.host.output.stream import pop_frames
from headworks.names import split_node
from headworks.native import polling
from headworks.nodes.calls import call, context_of, open_tls, unreachable
from headworks.nodes.identity import Identity, Peer, load

OPEN_S = 3.0  # time allowed for a node to start responding
SILENT_S = 15.0  # silence after which a node's liveness is probed
RECONNECT_S = 2.0  # reconnection interval
POLL_S = 1.0
PART_BYTES = 1 << 18
OK = 200
Wanted = Mapping[str, Any]  # fields of `WantedOutput` (`host/output/stream.py`)
Tell = Callable[[str], object]


class Source(NamedTuple):
    """The units to read on another node. Empty `names` selects all."""

    node: Peer
    names: tuple[str, ...] = ()
    open_s: float = OPEN_S


class NodeOutput:
    """A log stream from another node. Connects on construction, and raises Unavailable if there is no response."""

    def __init__(self, identity: Identity, source: Source, filters: Wanted) -> None:
        self.source, self._identity, self._received = source, identity, bytearray()
        body = json.dumps({**filters, "names": source.names}).encode()
        message = http_client.request("POST", "/v1/nodes/output", body)
        try:
            self._socket = open_tls(context_of(identity), identity.platform, source.node, source.open_s)
            self._socket.sendall(message.replace(b"HTTP/1.1", b"HTTP/1.0", 1))  # avoids chunked encoding
            self._read_head()
        except OSError as error:
            raise unreachable(error, source.node) from error
        self._received_at = time.monotonic()

    def _read_head(self) -> None:
        with self._socket.makefile("rb", buffering=0) as file:  # unbuffered, so that no frames are consumed
            try:
                status, _ = http_client.read_head(file)
            except Unavailable:
                raise self._closed_error() from None
            if status != OK:
                raise from_dict(json.loads(file.readall()))

    def _receive(self) -> None:
        chunk = self._socket.recv(PART_BYTES)
        if not chunk:
            raise self._closed_error()
        self._received += chunk
        self._received_at = time.monotonic()

    def _closed_error(self) -> Unavailable:
        text = f"cannot finish reading logs from {self.source.node.name}: connection closed"
        return Unavailable(text, hint="try again")

    def past(self) -> Iterator[Line]:
        """Yield the existing lines that match. Raises Unavailable if the node is lost before the last one."""
        while True:
            for frame in pop_frames(self._received):
                if frame is None:
                    return
                yield from frame
            try:
                if not self._socket.pending() and not polling.is_readable(self._socket, SILENT_S):
                    self.check_alive()
                else:
                    self._receive()
            except OSError as error:
                raise unreachable(error, self.source.node) from error

    def lines(self) -> list[Line]:
        """The lines received since the last call. Raises Unavailable if the node is lost."""
        self._socket.settimeout(0)
        try:
            while True:
                self._receive()
        except ssl.SSLWantReadError, BlockingIOError:
            pass
        except OSError as error:
            raise unreachable(error, self.source.node) from error
        if time.monotonic() > self._received_at + SILENT_S:
            self.check_alive()
        return [line for frame in pop_frames(self._received) for line in frame or ()]

    def check_alive(self) -> None:
        """Raise Unavailable if the node does not respond. Silence alone may just be a long search."""
        call(self._identity, self.source.node, "GET", "/livez", timeout_s=self.source.open_s)
        self._received_at = time.monotonic()

    def fileno(self) -> int:
        """The socket's descriptor, for `select`."""
        return self._socket.fileno()

    def close(self) -> None:
        """Close the connection."""
        self._socket.close()


def open_all(
    identity: Identity, sources: Sequence[Source], filters: Wanted
) -> tuple[list[NodeOutput], dict[Source, Error]]:
    """Connect to several nodes concurrently. Returns the open streams, and the error of each source that failed."""
    opened, failed = list[NodeOutput](), dict[Source, Error]()
    with ThreadPoolExecutor(max(1, len(sources))) as threads:
        futures = {source: threads.submit(NodeOutput, identity, source, filters) for source in sources}
    for source, future in futures.items():
        try:
            opened.append(future.result())
        except Error as error:
            failed[source] = error
    return opened, failed


def all_lines(home: Path, instance: str, addresses: Mapping[str, str], *, find: str, **filters: Any) -> Iterator[Line]:
    """Yield the lines of a remote instance that contain `find`, ignoring case."""
    (name, node), identity = split_node(instance), load(home)
    if identity is None or node not in addresses:
        raise NotFound(
            f"cannot find the node {node[:80]!r}", hint="run `hw node ls` to list nodes", code="no_such_node"
        )
    grep = f"(?i:{re.escape(find)})" if find else None
    with closing(
        NodeOutput(identity, Source(Peer(node, addresses[node]), (name,)), {**filters, "grep": grep})
    ) as output:
        yield from output.past()


def past_of_all(
    own: Iterator[Line], outputs: Sequence[NodeOutput], tail: int | None, on_lost: Callable[[NodeOutput, Error], object]
) -> Iterator[Line]:
    """Merge the existing lines of several nodes by time.

    `own` holds the local lines. `on_lost` is called for each node that is lost before its last line.
    """

    def lines_of(output: NodeOutput) -> Iterator[Line]:
        try:
            yield from output.past()
        except Error as error:
            on_lost(output, error)

    merged = merge(own, *map(lines_of, outputs), key=attrgetter("at"))
    return merged if tail is None else iter(list(merged)[-tail:] if tail else [])


class AllFollower:
    """Like `Follower`, for several nodes. An unreachable node is reported to `tell` and retried.

    `own` is the follower for the local node, if that is included.
    """

    def __init__(
        self, own: Follower | None, identity: Identity, sources: Sequence[Source], filters: Wanted, tell: Tell
    ) -> None:
        self._local, self._identity, self._filters, self._notify = own, identity, {**filters, "follow": True}, tell
        self._last_offsets = dict[str, int]()  # by instance: the offset of its last line
        self._last_at = dict[str, float]()  # by node: the time of its last line
        self._reconnected = SimpleQueue[NodeOutput]()  # reconnected nodes
        self._is_closed = False
        self._epoll = select.epoll()  # covers all streams
        self._outputs, failed = open_all(identity, sources, self._filters)
        for fd in (*(output.fileno() for output in self._outputs), *([] if own is None else [own.fileno()])):
            self._epoll.register(fd, select.EPOLLIN)
        for source, error in failed.items():
            self._start_reconnect(source, error)

    def past(self) -> Iterator[Line]:
        """The existing lines that match."""
        local = iter(()) if self._local is None else self._local.past()
        merged = past_of_all(local, self._outputs, self._filters.get("tail"), self._on_disconnect)
        return (line for line in merged if self._is_new(line))

    def lines(self) -> list[Line]:
        """The lines received since the last call."""
        received = [] if self._local is None else self._local.lines()
        while not self._reconnected.empty():
            output = self._reconnected.get()
            self._outputs.append(output)
            self._epoll.register(output.fileno(), select.EPOLLIN)
            self._notify(f"{output.source.node.name} is reachable again")
        for output in list(self._outputs):
            try:
                received += filter(self._is_new, output.lines())
            except Error as error:
                self._on_disconnect(output, error)
        return sorted(received, key=attrgetter("at"))

    def rest(self) -> Iterator[Line]:
        """The remaining lines of runs that have ended."""
        local = iter(()) if self._local is None else self._local.rest()
        sources = [output.source for output in self._outputs]
        opened, _ = open_all(self._identity, sources, {**self._filters, "follow": False})
        return filter(self._is_new, past_of_all(local, opened, None, lambda *_: None))

    def _is_new(self, line: Line) -> bool:
        """Whether a line has not been seen yet. Some are repeated after a reconnection."""
        node = split_node(line.run)[1]
        if node:
            if 0 <= line.offset <= self._last_offsets.get(line.instance, -1):
                return False
            self._last_offsets[line.instance], self._last_at[node] = line.offset, line.at
        return True

    def _on_disconnect(self, output: NodeOutput, error: Error) -> None:
        if output in self._outputs:
            self._outputs.remove(output)
            output.close()
            self._start_reconnect(output.source, error)

    def _start_reconnect(self, source: Source, error: Error) -> None:
        self._notify(f"{error.message}; its logs will resume when it is reachable")
        Thread(target=self._reconnect, args=(source,), daemon=True).start()

    def _reconnect(self, source: Source) -> None:
        """Retry until the node responds, and resume from the last line received from it."""
        while not self._is_closed:
            time.sleep(RECONNECT_S)
            since = self._last_at.get(source.node.name)
            resume = {"tail": 0} if since is None else {"tail": None, "since": since}
            with suppress(Error):
                self._reconnected.put(NodeOutput(self._identity, source, {**self._filters, **resume}))
                return

    def wait(self, timeout_s: float) -> None:
        """Block until there may be new lines, for at most `timeout_s` or one second."""
        self._epoll.poll(min(timeout_s, POLL_S))

    def fileno(self) -> int:
        """For `select`: readable when there may be new lines."""
        return self._epoll.fileno()

    def __enter__(self) -> AllFollower:
        return self

    def __exit__(self, *_: object) -> None:
        self._is_closed = True
        self._epoll.close()
        for output in self._outputs:
            output.close()
        if self._local is not None:
            self._local.close()
