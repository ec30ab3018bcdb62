"""Handlers for ListOffsets, DeleteRecords and OffsetForLeaderEpoch. See `protocol/records.py` for semantics."""

from contextlib import suppress

from headworks.errors import Error
from headworks.foundation.timeline import timeline_of
from headworks.streams.broker.fetch import epoch_error
from headworks.streams.broker.pending_request import PendingRequest, handles
from headworks.streams.broker.reader_retention import expiring_offset
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.retention import count_records
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.error_codes import code_for_reader, code_of
from headworks.streams.protocol.records import DeleteRecords, ListOffsets, OffsetForLeaderEpoch


class RecordHandler:
    """Finds and deletes records."""

    def __init__(self, log: Log) -> None:
        self._log = log

    @handles(ListOffsets)
    def list_offsets(self, pending: PendingRequest) -> ListOffsets.Response:
        request: ListOffsets.Request = pending.request
        return ListOffsets.Response(
            topics=[
                ListOffsets.Response.Topic(
                    name=topic.name,
                    partitions=[self._find(topic.name, partition, request.isolation) for partition in topic.partitions],
                )
                for topic in request.topics
            ]
        )

    def _find(
        self, name: str, request: ListOffsets.Request.Topic.Partition, isolation: int
    ) -> ListOffsets.Response.Topic.Partition:
        response = ListOffsets.Response.Topic.Partition(number=request.number)
        try:
            partition = self._log.partition(name, request.number)
            response.error = epoch_error(request.leader_epoch, partition)
            if response.error:
                return response
            if request.timestamp_ms == ListOffsets.END:
                response.offset = partition.last_stable_offset if isolation else partition.high_watermark
            elif request.timestamp_ms in {ListOffsets.START, ListOffsets.LOCAL_START}:
                response.offset = partition.log_start
            elif request.timestamp_ms == ListOffsets.COUNT:
                response.offset = partition.count()
            elif request.timestamp_ms <= ListOffsets.COUNT_FROM and isinstance(partition, Partition):
                first = max(ListOffsets.COUNT_FROM - request.timestamp_ms, partition.log_start)
                count = count_records(partition, first, partition.last_stable_offset)
                response.timestamp_ms, response.offset = ListOffsets.COUNT, min(count, partition.count())
            else:
                newest = request.timestamp_ms == ListOffsets.NEWEST
                match = partition.newest() if newest else partition.offset_at(request.timestamp_ms, isolation=isolation)
                if match:
                    response.timestamp_ms, response.offset = match
            if request.with_deletions and isinstance(partition, Partition):
                self._describe_deletions(partition, response)
            if response.offset >= 0:
                response.leader_epoch = partition.leader_epoch
        except Error as error:
            response.error = code_for_reader(error)
        return response

    def _describe_deletions(self, partition: Partition, response: ListOffsets.Response.Topic.Partition) -> None:
        response.deleted = [
            response.Deleted(**span._asdict()) for span in partition.deleted.before(partition.log_start)
        ]
        with suppress(OSError):  # damage is reported elsewhere
            response.expiring = expiring_offset(partition, timeline_of(self._log.home).now())

    @handles(DeleteRecords)
    def delete_records(self, pending: PendingRequest) -> DeleteRecords.Response:
        request: DeleteRecords.Request = pending.request
        return DeleteRecords.Response(
            topics=[
                DeleteRecords.Response.Topic(
                    name=topic.name, partitions=[self._delete(topic.name, partition) for partition in topic.partitions]
                )
                for topic in request.topics
            ]
        )

    def _delete(
        self, name: str, request: DeleteRecords.Request.Topic.Partition
    ) -> DeleteRecords.Response.Topic.Partition:
        try:
            topic, partition = self._log.topic(name), self._log.partition(name, request.number)
            if topic.internal or not topic.settings.delete:
                return DeleteRecords.Response.Topic.Partition(number=request.number, error=error_codes.POLICY_VIOLATION)
            return DeleteRecords.Response.Topic.Partition(
                number=request.number, log_start=partition.delete_records(request.offset)
            )
        except Error as error:
            return DeleteRecords.Response.Topic.Partition(number=request.number, error=code_of(error))

    @handles(OffsetForLeaderEpoch)
    def offset_for_leader_epoch(self, pending: PendingRequest) -> OffsetForLeaderEpoch.Response:
        request: OffsetForLeaderEpoch.Request = pending.request
        return OffsetForLeaderEpoch.Response(
            topics=[
                OffsetForLeaderEpoch.Response.Topic(
                    name=topic.name,
                    partitions=[self._end_of_epoch(topic.name, partition) for partition in topic.partitions],
                )
                for topic in request.topics
            ]
        )

    def _end_of_epoch(
        self, name: str, request: OffsetForLeaderEpoch.Request.Topic.Partition
    ) -> OffsetForLeaderEpoch.Response.Topic.Partition:
        response = OffsetForLeaderEpoch.Response.Topic.Partition(number=request.number)
        try:
            partition = self._log.partition(name, request.number)
        except Error as error:
            response.error = code_of(error)
            return response
        response.error = epoch_error(request.current_epoch, partition)
        if not response.error and request.epoch == partition.leader_epoch:
            response.epoch, response.end = partition.leader_epoch, partition.high_watermark
        return response
