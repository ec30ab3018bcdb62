"""Routes each record to a release that accepts its version, while two releases of an app share a consumer group.

Partitions are assigned to members regardless of release. A member that encounters a record for the other release stops
reading that partition, processes what it has fetched from the others, commits, and leaves the group for a few seconds.
The remaining members take over its partitions and resume at that record. No record is skipped, and per-key order is
preserved.

Each handover costs a rebalance. It happens only during a rolling update, and only if the releases differ in `accepts:`.

Used by `topics.py`.
"""

import logging
import random
import time
from collections.abc import Callable, Iterator
from typing import Self

from headworks.streams.client.interface import ConsumerRecord, GroupReader, TopicPartition, Transactions

REJOIN_DELAY_S = (4.0, 7.0)  # long enough for a rebalance; randomized so that members do not stay in lockstep
log = logging.getLogger("headworks")


class HandoverReader:
    """A `GroupReader` that stops at records for which `is_for_other` is true. `join` joins the group."""

    def __init__(
        self, group: str, join: Callable[[], GroupReader], is_for_other: Callable[[ConsumerRecord], bool]
    ) -> None:
        self._group, self._join, self._is_for_other_release = group, join, is_for_other
        self._member: GroupReader | None = join()
        self._held_offsets: dict[TopicPartition, int] = {}  # the offsets of records that are left to others
        self._rejoin_at, self._commit_pending = 0.0, False
        self.places: dict[TopicPartition, int] = {}
        self.kept_s = self._member.kept_s

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def read(self, wait_ms: int = 1000, *, commit: bool = False) -> Iterator[ConsumerRecord]:
        """Yield records. If a handover is pending, first commit and leave the group."""
        if self._held_offsets and self._member is not None:
            if self._commit_pending:  # not after `commit_with`: its transaction may have been aborted
                self.commit()
            topic, partition = held_partition = min(self._held_offsets)
            log.warning(
                "handing record %s of %s-%s over to the other release",
                self._held_offsets[held_partition],
                topic,
                partition,
            )
            self._rejoin_at = time.monotonic() + self.kept_s + random.uniform(*REJOIN_DELAY_S)
            self.close()
        if self._member is None:
            if (remaining_s := self._rejoin_at - time.monotonic()) > 0:
                time.sleep(min(remaining_s, wait_ms / 1000))
                return
            self._member = self._join()
        self._commit_pending = True
        for consumed in self._member.read(wait_ms, commit=commit):
            if self._held_offsets and (consumed.topic, consumed.partition) in self._held_offsets:
                continue
            if self._is_for_other_release(consumed):
                self._held_offsets[consumed.topic, consumed.partition] = consumed.record.offset
            else:
                yield consumed

    def _rewind_to_held(self, member: GroupReader) -> GroupReader:
        member.places.update(
            {partition: offset for partition, offset in self._held_offsets.items() if partition in member.places}
        )
        self.places, self._commit_pending = member.places, False
        return member

    def commit(self) -> bool:
        """Commit the offsets, stopping short of records left for the other release."""
        return self._member is None or self._rewind_to_held(self._member).commit()

    def commit_with(self, writer: Transactions) -> bool:
        """Commit the offsets in the writer's transaction. While out of the group, commit only its writes."""
        if self._member is None:
            writer.commit(self._group, {})
            return True
        return self._rewind_to_held(self._member).commit_with(writer)

    def close(self) -> None:
        """Leave the group."""
        member, self._member, self._held_offsets = self._member, None, {}
        if member is not None:
            member.close()
