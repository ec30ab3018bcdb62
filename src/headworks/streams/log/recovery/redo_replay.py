"""Replays the redo log, restoring acknowledged appends that the segments lost in a power failure.

Replay is idempotent and creates no files, because the log only refers to segments that exist durably. The broker
replays when it starts. Programs that need complete segments without a broker call `recover`.
"""

import os
import time
import zlib
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from headworks.errors import Unavailable
from headworks.foundation import files
from headworks.foundation.disk_space import DISK_FULL
from headworks.home import Layout
from headworks.native.files import read_at, sync_data
from headworks.native.locks import lock_file
from headworks.streams.log.recovery.inventory import POINT_NAME, Inventory
from headworks.streams.log.recovery.recovery_point import RecoveryPoint
from headworks.streams.log.recovery.scan import ScannedBatch, scan
from headworks.streams.log.redo_format import (
    FRAMES_START,
    GENERATION_BYTES,
    Extent,
    RedoContent,
    RedoHeader,
    decode,
    decode_header,
)
from headworks.streams.log.segment import boot_id, path_of, reading

LOCK_NAME = "lock"
BROKER_WAIT_S, POLL_S = 30.0, 0.05
DAMAGE = "records acknowledged shortly before the broker last stopped may be missing; restarting it clears this report"


def new_header(home: Path) -> RedoHeader:
    """The header for a new generation."""
    return RedoHeader(os.urandom(GENERATION_BYTES), boot_id(), _restore_checksum(home))


def _restore_checksum(home: Path) -> int:
    try:
        return zlib.crc32((home / Layout.RESTORE_ID).read_bytes())
    except FileNotFoundError:
        return 0


def needs_replay(home: Path) -> bool:
    """Whether the log has frames from an earlier boot, so that segments may lack acknowledged records."""
    try:
        with (home / Layout.REDO_LOG).open("rb") as file:
            data = file.read(FRAMES_START + GENERATION_BYTES)
    except FileNotFoundError:
        return False
    header = decode_header(data)
    if header is None:
        return False
    has_frames = data[FRAMES_START:] == header.generation
    return has_frames and header.boot_id != boot_id()


def recover(home: Path) -> None:
    """Complete the segments after a power cut, or wait for a starting broker to do so. Raises Unavailable."""
    deadline = time.monotonic() + BROKER_WAIT_S
    while needs_replay(home):
        with (home / Layout.TOPIC_SETTINGS / LOCK_NAME).open("ab") as lock, suppress(BlockingIOError):
            lock_file(lock, wait=False)
            replay(home)
            return
        if time.monotonic() > deadline:
            raise Unavailable(f"cannot read the topics in {home}: the broker is still recovering", hint="try again")
        time.sleep(POLL_S)


def replay(home: Path) -> str:
    """Write the log's extents to their segments, durably. Returns a description of the damage, if the log has any.

    The caller holds the lock of the log. Raises Unavailable, and can then be repeated.
    """
    path = home / Layout.REDO_LOG
    try:
        if not path.exists():
            return ""
        files.sync(path)  # a killed broker may have left its last frame in the page cache
        data = path.read_bytes()
        if (header := decode_header(data)) and header.restore != _restore_checksum(home):
            return ""  # restored from a backup that includes it, with a later state than the segments
        content = decode(data)
        try:
            _restore_all(home, content)
        except OSError as error:
            if error.errno not in DISK_FULL:
                raise
            os.truncate(path, content.size_bytes)  # frees the unused part
            files.sync(path)
            _restore_all(home, content)
    except OSError as error:
        hint = "check the free disk space, and do not delete this file"
        raise Unavailable(f"cannot replay {path}: {error.strerror}", hint=hint, code="disk") from error
    return DAMAGE if content.is_damaged else ""


def _restore_all(home: Path, content: RedoContent) -> None:
    by_partition: dict[str, list[Extent]] = {}
    for extent in content.extents:
        by_partition.setdefault(extent.partition, []).append(extent)
    for name, extents in by_partition.items():
        with suppress(FileNotFoundError):  # the topic or the segment was deleted
            _restore(home / Layout.TOPICS / name, extents)


def _restore(directory: Path, extents: Sequence[Extent]) -> None:
    """Only the newest segment can be incomplete, since a roll syncs its predecessor.

    The recovery point then covers all extents. So if a damaged frame has left a gap, the partition reports the missing
    offsets as corrupt and does not assign them again.
    """
    last = extents[-1]
    base = last.base_offset
    point = Inventory(directory).point
    synced = (point.base_offset, point.synced) if point else (-1, 0)
    missing = [extent for extent in extents if extent.base_offset == base and (base, extent.end_position) > synced]
    if not missing:
        return
    with path_of(directory, base).open("r+b") as segment:
        if any(_conflicts(segment.fileno(), extent) for extent in missing):
            return
        for extent in missing:  # also those that look complete: after a failed sync, only the page cache has them
            segment.seek(extent.position)
            segment.write(extent.data)
        segment.flush()
        sync_data(segment.fileno())
    restored = RecoveryPoint(base, last.end_position, last.end_position, boot_id(), last.end_offset)
    with (directory / POINT_NAME).open("r+b") as file:
        file.write(restored.encode())


def _conflicts(fd: int, extent: Extent) -> bool:
    """Whether the segment has other valid batches in this place, because another program has written it."""
    if read_at(fd, len(extent.data), extent.position) == extent.data:
        return False
    for batch in scan(reading(fd), extent.position, extent.base_offset):
        if not isinstance(batch, ScannedBatch) or batch.position >= extent.end_position:
            break
        if not extent.data.startswith(batch.data, batch.position - extent.position):
            return True
    return False
