"""A process that owns a log, serves one client, and may be killed at any moment. Optionally its engine has a flaw.

python -m support.log_victim <home> <socket> [flaw]

For each line on stdin it forks a child, so restarts take milliseconds, prints its pid, and waits for it to exit. The
child serves one connection. A frame is a 4-byte length and a pickle; the commands are the `do_` functions.
"""

import os
import pickle
import selectors
import socket
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from headworks.errors import Error
from headworks.streams.log.isolation import Fetched
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.producer_state import OpenTransaction, ProducerStates, WrittenBatch
from headworks.streams.log.record_batch import BatchHeader
from headworks.streams.log.recovery.recovery_point import RecoveryPoint
from headworks.streams.log.segment import boot_id

TOPIC, PARTITIONS = "t", 2
CONFIGS = {"segment.bytes": "40000"}
COMPACTING = "compacting"  # no flaw: an engine that compacts all the time
EAGER = "eager"  # acknowledges before it syncs: a flaw when the power is cut
IMPATIENT = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "0"}


# --- flaws: what the checker must find ------------------------------------------------------------------------------


class Credulous(ProducerStates):
    """Accepts duplicate batches."""

    def check(self, header: BatchHeader) -> WrittenBatch | None:
        return None


class Hasty(ProducerStates):
    """Shows open transactions to committed readers."""

    def unstable(self, high_watermark: int) -> OpenTransaction | None:
        return None


def forget_tail(home: Path) -> None:
    """Recovery that drops the intact last batch of each partition."""
    for folder in (home / "data").iterdir():
        newest = max(folder.glob("*.log"))
        data, at, last = newest.read_bytes(), 0, 0
        while at < len(data):
            last, at = at, at + 12 + int.from_bytes(data[at + 8 : at + 12], "big")
        os.truncate(newest, last)
        (folder / "recovery-point").write_bytes(RecoveryPoint(int(newest.stem), last, last, boot_id()).encode())
        (folder / "state.json").unlink(missing_ok=True)  # it would miss that


def spoil(partition: Partition, flaw: str) -> None:
    """Inject the flaw into an opened partition."""
    kinds: dict[str, type[ProducerStates]] = {"credulous": Credulous, "reordering": Credulous, "hasty": Hasty}
    if flaw in kinds:
        partition.state.producers.__class__ = kinds[flaw]


# --- serving --------------------------------------------------------------------------------------------------------


class Server:
    """Serves one connection in a forked child."""

    def __init__(self, home: Path, flaw: str) -> None:
        self.flaw = flaw
        if flaw == "forgetful" and (home / "data").exists():
            forget_tail(home)
        self.wake_fd, wake_fd = os.pipe()
        self.log = Log.open(home, wake=lambda: os.write(wake_fd, b"x") and None)
        if TOPIC not in self.log.topics:
            configs = CONFIGS | {COMPACTING: IMPATIENT, EAGER: {"durability": "none"}}.get(flaw, {})
            self.log.create(TOPIC, partitions=PARTITIONS, configs=configs)
        self.partitions = [self.log.partition(TOPIC, number) for number in range(PARTITIONS)]
        for partition in self.partitions:
            assert isinstance(partition, Partition)
            spoil(partition, flaw)

    def serve(self, connection: socket.socket) -> None:
        """Until the connection ends."""
        self.connection = connection
        selector = selectors.DefaultSelector()
        selector.register(connection, selectors.EVENT_READ)
        selector.register(self.wake_fd, selectors.EVENT_READ)
        buffer = bytearray()
        while True:
            for key, _ in selector.select():
                if key.fd == self.wake_fd:
                    os.read(self.wake_fd, 4096)
                    self.log.advance()
                    continue
                data = connection.recv(1 << 20)
                if not data:
                    return
                buffer += data
                commands = take_frames(buffer)
                for command in reversed(commands) if self.flaw == "reordering" else commands:
                    self.do(*command)
                if self.flaw == COMPACTING:
                    for job in self.log.maintain(now_ms()):
                        job.run()
                        job.finish()

    def do(self, token: int, verb: str, partition: int, *args: Any) -> None:
        work: Callable[..., None] = getattr(self, f"do_{verb}")
        try:
            work(token, self.partitions[partition], *args)
        except Error as error:
            send_frame(self.connection, (token, error.code))

    def do_append(self, token: int, partition: Partition, batch: bytes) -> None:
        done = partition.append(batch, now_ms=now_ms())
        partition.when(done.last_offset + 1, lambda: send_frame(self.connection, (token, "ok", done.base_offset)))

    def do_end(self, token: int, partition: Partition, producer: tuple[int, int], commit: bool) -> None:
        done = partition.end_transaction(*producer, commit=commit, coordinator_epoch=0, now_ms=now_ms())
        partition.when(done.last_offset + 1, lambda: send_frame(self.connection, (token, "ok", done.base_offset)))

    def do_read(self, token: int, partition: Partition, offset: int, isolation: int) -> None:
        fetched: Fetched = partition.read(offset, 1, isolation=isolation)
        records = [(record.offset, record.value) for record in partition.records(offset, isolation=isolation)]
        send_frame(self.connection, (token, "ok", fetched.high_watermark, records))


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def send_frame(connection: socket.socket, message: object) -> None:
    data = pickle.dumps(message)
    connection.sendall(len(data).to_bytes(4, "big") + data)


def take_frames(buffer: bytearray) -> list[Any]:
    """The whole frames at the start of the buffer, which are removed from it."""
    frames, at = [], 0
    while len(buffer) - at >= 4:
        end = at + 4 + int.from_bytes(buffer[at : at + 4], "big")
        if end > len(buffer):
            break
        frames.append(pickle.loads(buffer[at + 4 : end]))
        at = end
    del buffer[:at]
    return frames


def main(home: str, address: str, flaw: str = "") -> None:
    for _ in sys.stdin:
        Path(address).unlink(missing_ok=True)  # including input that a dead child left unread
        listener = socket.socket(socket.AF_UNIX)
        listener.bind(address)
        listener.listen()
        pid = os.fork()
        if pid == 0:
            try:
                server = Server(Path(home), flaw)
                server.serve(listener.accept()[0])
                os._exit(0)
            except ConnectionError:
                os._exit(0)
            finally:
                sys.excepthook(*sys.exc_info())  # type: ignore[arg-type]
                os._exit(1)
        listener.close()
        print(pid, flush=True)
        os.waitpid(pid, 0)
        print("ended", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
