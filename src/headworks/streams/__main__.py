"""The embedded broker: `python -m headworks.streams <home> [--host HOST] [--port PORT] [--partitions N]`.

It serves the log of one home over the Kafka protocol until SIGTERM or SIGINT. It exits with status 69 if it cannot
start or continue, and the system process restarts it. `--host` and `--port` are saved. Read next: `broker/broker.py`.
"""

import argparse
import gc
import io
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

from headworks.errors import Error
from headworks.foundation.sd_notify import Notify
from headworks.native import IS_LINUX, signals
from headworks.native.timed_waits import use_monotonic_waits
from headworks.streams.address import listen, secure
from headworks.streams.broker.broker import Broker
from headworks.streams.broker.server.event_loop import READ, EventLoop
from headworks.streams.broker.server.external_listener import ExternalListener
from headworks.streams.broker.server.server import Server, raise_descriptor_limit
from headworks.streams.broker.usage import Limit, Usage, UsageFile
from headworks.streams.handover import NodeClients
from headworks.streams.log.log import Log
from headworks.streams.log.topic_metadata import partitions_max

CLOSE_S = 3.0  # for flushing the last responses to external clients
REUSED_BUFFER_BYTES = 4 << 20


class _LogFile(io.FileIO):
    """Drops what it cannot write: a full disk must not stop the broker, which is needed to delete records."""

    def write(self, data: Any, /) -> int:
        try:
            return super().write(data)
        except OSError:
            return memoryview(data).nbytes


def main(argv: list[str] | None = None) -> int:
    """Run a broker, and return the exit status."""
    parser = argparse.ArgumentParser("headworks.streams", description="Serve the topics of a home to Kafka clients.")
    parser.add_argument("home", type=Path)
    parser.add_argument("--host", help="address to listen on; saved for later starts (initially 127.0.0.1)")
    parser.add_argument("--port", type=int, default=0, help="port to listen on; saved for later starts")
    parser.add_argument(
        "--partitions", type=int, default=1, help="number of partitions for automatically created topics"
    )
    arguments = parser.parse_args(argv)
    use_monotonic_waits()
    try:
        serve(arguments.home, arguments.host, arguments.port, arguments.partitions)
    except Error as error:
        print(error, file=sys.stderr)
        return error.exit_code
    return 0


def _reuse_large_buffers() -> None:
    """Keep glibc from returning the buffers of each fetch to the kernel, and faulting them in again for the next.

    Freeing a block raises the dynamic mmap threshold to its size, and the trim threshold to twice that: mallopt(3).
    """
    bytes(REUSED_BUFFER_BYTES)


def _serve_other_nodes(home: Path, server: Server, loop: EventLoop) -> None:
    with suppress(OSError):  # on a full disk; the other nodes report the broker as unusable
        clients = NodeClients(home, server.adopt, lambda: all(limit.used < limit.limit for limit in server.limits()))
        loop.watch(clients.inbox.fileno(), READ, clients.take)


def serve(home: Path, host: str | None, port: int, partitions: int = 1) -> None:
    """Serve until SIGTERM or SIGINT."""
    notify, loop = Notify(), EventLoop()
    signals.on_stop(loop.stop)
    raise_descriptor_limit()
    _reuse_large_buffers()
    with Log.open(home, wake=loop.wake, soon=loop.last) as log:
        log.partitions_default = partitions
        loop.on_wake.append(log.advance)
        listener, address = listen(home, host, port)
        with suppress(OSError):  # on a full disk, the next start retries
            if problem := secure(home, address):
                print(problem, file=sys.stderr, flush=True)
        broker = Broker(log, loop, address.cluster)
        server = Server(listener, loop, broker.handle)
        server.on_connect.append(broker.connected)
        broker.maintenance.shortages.append(server.shortage)
        broker.maintenance.rejected_clients = server.rejected_clients
        external = ExternalListener(broker.access, loop, server.adopt)
        broker.maintenance.others.append(external.refresh)
        broker.maintenance.listener_problems = external.problems
        external.refresh()
        if IS_LINUX:
            _serve_other_nodes(home, server, loop)
        usage = UsageFile(home)

        def report_usage() -> None:
            partitions = Limit("partitions", log.partition_count, partitions_max())
            usage.write(Usage([*server.limits(), *external.limits(), partitions], broker.quotas.usage()))

        broker.maintenance.others.append(report_usage)
        print(f"listening on {address}", flush=True)
        notify.send("READY=1")
        notify.pulse(lambda wait_s, call: loop.at(loop.now_ms() + int(wait_s * 1000), call))
        gc.freeze()  # a full collection would otherwise hold up all clients while it visits the modules
        loop.run()
        notify.send("STOPPING=1")
        log.flush()  # so that producers get their responses
        loop.last_turn()
        server.close()
        log.flush()  # for transactions that are being completed
        external.close(CLOSE_S)


if __name__ == "__main__":
    sys.stdout, sys.stderr = (
        io.TextIOWrapper(_LogFile(fd, "w", closefd=False), errors="backslashreplace", line_buffering=True)
        for fd in (1, 2)
    )
    sys.exit(main())
