"""Reads and amends the KRaft metadata log of a stopped member, for the two things that Kafka has no tool for.

The formats are those of `RegisterBrokerRecord.json` and `VotersRecord.json` in Kafka's jars.
"""

import base64
import struct
import time
from collections.abc import Iterator
from pathlib import Path
from uuid import UUID

from headworks.errors import Corrupt
from headworks.foundation import files
from headworks.streams.hosted.quorum import Listener, VotersRecord
from headworks.streams.log.record_batch import HEADER_SIZE, BatchHeader, Record, fault, pack, read_header, seal, unpack
from headworks.streams.protocol.fields import encode

PARTITION = "__cluster_metadata-0"
CONTROL = 0x20
REGISTER_BROKER = b"\1\0"  # frame version and record type
VOTERS_KEY = struct.pack(">hh", 0, 6)
EPOCHS_AHEAD = 100_000  # of any leader that the lost voters may have elected


def broker_epoch(log_dir: Path, member: int) -> int:
    """The epoch of the member's latest registration; -1 if it has none."""
    snapshots, epoch = sorted((log_dir / PARTITION).glob("*.checkpoint"))[-1:], -1
    for path in (*snapshots, *sorted((log_dir / PARTITION).glob("*.log"))):
        start = int(snapshots[0].name[:20]) if snapshots and path.suffix == ".log" else 0
        for header, batch in _batches(path, start):
            for record in () if header.attributes & CONTROL else unpack(batch):
                value = record.value or b""
                if value.startswith(REGISTER_BROKER) and int.from_bytes(value[3:7]) == member:
                    position = 7 + (value[2] >= 2) + 16  # after a flag of version 2, and the incarnation ID
                    epoch = max(epoch, int.from_bytes(value[position : position + 8]))
    return epoch


def become_only_voter(log_dir: Path, member: int, listener: Listener) -> None:
    """Append a voter set of one. Topics, their IDs, accounts and producer IDs stay as this member last saw them."""
    directory = log_dir / PARTITION
    properties = dict(line.partition("=")[::2] for line in files.lines_of(log_dir / "meta.properties"))
    segments = sorted(directory.glob("*.log"))
    if not segments or properties.get("node.id") != str(member):
        raise Corrupt(f"cannot find the data of member {member} in {log_dir}", hint="restore it, or use --empty")
    snapshots = [tuple(map(int, path.stem.split("-"))) for path in directory.glob("*.checkpoint")]
    end, epoch, size = int(segments[-1].stem), max((epoch for _, epoch in snapshots), default=0), 0
    for path in segments:
        size = 0
        for header, _ in _batches(path):
            end, epoch, size = max(end, header.last_offset + 1), max(epoch, header.leader_epoch), size + header.size
    if any(offset > end for offset, _ in snapshots):
        raise Corrupt(f"cannot use {directory}: it ends before its snapshot", hint="start the member once")
    identity = UUID(bytes=base64.urlsafe_b64decode(properties["directory.id"] + "=="))
    voters = VotersRecord(voters=[VotersRecord.Voter(id=member, directory=identity, listeners=[listener])])
    record = Record(VOTERS_KEY, bytes(encode(voters, 0, flexible=True)), (), int(time.time() * 1000))
    batch = bytearray(seal(pack([record]), end, attributes=CONTROL))
    struct.pack_into(">i", batch, 12, epoch + EPOCHS_AHEAD)
    files.remove_durably(directory / "quorum-state")
    with segments[-1].open("ab") as file:
        file.truncate(size)  # a torn write
        file.write(batch)
    files.sync(segments[-1])


def _batches(path: Path, start: int = 0) -> Iterator[tuple[BatchHeader, bytes]]:
    """The batches that reach the offset `start`, up to the first damaged one."""
    size = path.stat().st_size
    with path.open("rb") as file:
        while header := read_header(head := file.read(HEADER_SIZE)):
            if not 0 <= header.size - HEADER_SIZE <= size:
                return
            batch = head + file.read(header.size - HEADER_SIZE)
            if header.last_offset >= start:
                if fault(header, batch):
                    return
                yield header, batch
