"""The Produce handler, which coalesces the writes of requests that arrive together.

Each request is validated on arrival and buffered. The buffer is written at the end of the loop iteration, or once it is
large, with one call for small batches to the same partition. Responses are sent when the high watermark passes the
records. Any other request flushes the buffer first, so pipelined requests take effect in order.

Read next: `streams/log/joined_writes.py` for the writes, `fetch.py` for reads.
"""

from collections.abc import Callable

from headworks.errors import Error, Refused, Unavailable
from headworks.streams.broker.origins import Origins
from headworks.streams.broker.pending_request import PendingRequest, handles
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.log.joined_writes import WRITE_BYTES_MAX, ValidatedBatches
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.producer_state import TRANSACTIONAL
from headworks.streams.protocol import error_codes, produce
from headworks.streams.protocol.error_codes import code_of
from headworks.streams.protocol.produce import PartitionOutcome, TopicPartition

Check = Callable[[str, TopicPartition, tuple[int, int]], None]


class PendingProduce:
    """A Produce request in progress. `left` counts the outcomes that are not final yet."""

    __slots__ = ("acks", "left", "outcomes", "pending", "transaction")

    def __init__(self, pending: PendingRequest) -> None:
        self.pending = pending
        self.transaction, self.acks, batches = pending.request
        self.outcomes = [PartitionOutcome(topic_partition) for topic_partition, _ in batches]
        self.left = len(batches)

    def arrived(self) -> None:
        """Count an outcome as final, and respond after the last one."""
        self.left -= 1
        if self.left > 0:
            return
        if self.acks:
            self.pending.answer(self.outcomes)
            return
        # With acks=0 there is no response, so report the error by closing the connection. The client reconnects.
        for (name, number), error, _, _, _, message, _ in self.outcomes:
            if error:
                self.pending.connection.fail(Refused(f"cannot write to {name}-{number}: {message}"))
                return
        self.pending.drop()


Part = tuple[
    PendingProduce, int, ValidatedBatches
]  # a request, the index of one of its outcomes, and that partition's batches


class ProduceHandler:
    """`check(transaction, (topic, partition), (producer id, epoch))` raises for an invalid transactional write."""

    def __init__(self, log: Log, loop: EventLoop, check: Check, origins: Origins) -> None:
        self._log, self._loop, self._check, self._origins = log, loop, check, origins
        self._gathered: dict[Partition, list[Part]] = {}
        self._size_bytes = 0

    @handles(produce.Produce)
    def produce_records(self, pending: PendingRequest) -> produce.ProduceResponse | None:
        request: produce.ProduceRequest = pending.request
        if pending.version < produce.FIRST_USABLE or request.acks not in {-1, 0, 1}:
            error = (
                error_codes.INVALID_ACKS if pending.version >= produce.FIRST_USABLE else error_codes.UNSUPPORTED_VERSION
            )
            return [PartitionOutcome(topic_partition, error) for topic_partition, _ in request.batches]
        if not request.batches:
            return []
        in_flight = PendingProduce(pending)
        self._size_bytes += sum([len(records) for _, records in request.batches])
        is_full = self._size_bytes >= WRITE_BYTES_MAX
        parts: list[tuple[Partition, Part]] = []
        for index, (topic_partition, records) in enumerate(request.batches):
            try:
                partition = self._log.partition(*topic_partition)
                batches = partition.validate(records if is_full else bytearray(records), now_ms=self._loop.wall_ms())
                batches = self._origins.stamped(pending.connection, topic_partition[0], batches)
            except Error as error:
                _failed(in_flight, index, error)
                continue
            assert isinstance(partition, Partition)  # other types fail validation
            parts.append((partition, (in_flight, index, batches)))
        if not self._gathered:
            self._loop.soon(self.write)
        for partition, part in parts:  # buffer nothing if the loop above raised
            self._gathered.setdefault(partition, []).append(part)
        pending.request = None  # release the request's bytes before the response
        if is_full:
            self.write()
        return None

    def write(self) -> None:
        """Write the buffered batches."""
        gathered, self._gathered, self._size_bytes = self._gathered, {}, 0
        for partition, parts in gathered.items():
            self._write(partition, [part for part in parts if self._may_write(part)])

    def _write(self, partition: Partition, parts: list[Part]) -> None:
        written: list[tuple[PendingProduce, int]] = []
        outcomes = partition.append_all([batches for _, _, batches in parts], now_ms=self._loop.wall_ms())
        for (in_flight, index, _), outcome in zip(parts, outcomes, strict=True):
            if isinstance(outcome, Error):
                _failed(in_flight, index, outcome)
                continue
            first, _, append_time_ms, log_start, _ = outcome
            in_flight.outcomes[index] = PartitionOutcome(
                in_flight.outcomes[index].place, 0, first, append_time_ms, log_start
            )
            if in_flight.acks:
                written.append((in_flight, index))
            else:
                in_flight.arrived()

        end = partition.end

        def synced() -> None:
            for in_flight, index in written:
                if partition.high_watermark >= end:
                    in_flight.arrived()
                else:  # closed before the sync
                    message = f"cannot confirm the write to {partition.folder.name}: the partition was closed"
                    _failed(in_flight, index, Unavailable(message))

        if written:
            partition.when(end, synced)

    def _may_write(self, part: Part) -> bool:
        """Transactional records need a transaction that will write a marker here, or they would block later ones."""
        in_flight, index, (_, headers) = part
        if headers[0].attributes & TRANSACTIONAL:
            try:
                ids = headers[0].producer_id, headers[0].producer_epoch
                self._check(in_flight.transaction or "", in_flight.outcomes[index].place, ids)
            except Error as error:
                _failed(in_flight, index, error)
                return False
        return True


def _failed(in_flight: PendingProduce, index: int, error: Error) -> None:
    topic_partition, faults = in_flight.outcomes[index].place, error.detail.get("records", ())
    in_flight.outcomes[index] = PartitionOutcome(topic_partition, code_of(error), message=str(error), faults=faults)
    in_flight.arrived()
