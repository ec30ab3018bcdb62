"""Validates the record batches of producers, and assigns their offsets. Pure.

Batches normally stay opaque: only their headers and CRCs are checked. Records are decoded only for compacted topics,
which need keys, and for topics with a schema. The CRC excludes the offset and leader epoch, so they are patched in
place; only `LogAppendTime` requires a new CRC. A rejection lists the invalid records (`detail["records"]`), so that a
producer can resend the others.

Called by `partition.py`. `producer_state.py` checks sequence numbers.
"""

import struct
from itertools import islice

import google_crc32c

from headworks.errors import Refused
from headworks.model.records.record_schema import RecordSchema, record_schema
from headworks.streams.log.producer_state import CONTROL
from headworks.streams.log.record_batch import CRC_FROM, BatchHeader, Record, fault, header_text, read_header, unpack
from headworks.streams.log.topic_settings import TopicSettings

LEADER_EPOCH = 0  # leadership never changes, and the leader never loses exposed records
_LOG_APPEND_TIME = 0x08
_CODEC_MAX = 4
FAULTS_MAX = 1000  # invalid records reported per batch
_INT64 = struct.Struct(">q")
_EPOCH = struct.Struct(">i")
_CRC = struct.Struct(">I")
_ATTRIBUTES = struct.Struct(">h")


def validate(data: memoryview, settings: TopicSettings, now_ms: int) -> list[BatchHeader]:
    """Return the headers of the batches in `data`. Raise `Refused` if any may not be written."""
    position, size = 0, len(data)
    headers: list[BatchHeader] = []
    while position < size:
        header = read_header(data, position)
        if header is None or header.magic != 2:
            raise Refused(f"cannot accept {size - position} bytes that are not a record batch", code="corrupt_message")
        end = position + header.size
        if header.size > settings.max_message_bytes:
            raise Refused(
                f"cannot accept a batch of {header.size} bytes: the topic's limit is {settings.max_message_bytes}",
                hint="send smaller batches or raise max.message.bytes",
                code="message_too_large",
            )
        batch = data[position:end]
        reason = fault(header, batch)
        if reason:
            raise Refused(f"cannot accept a record batch with {reason}", code="corrupt_message")
        _check_fields(header, settings, now_ms)
        if settings.compact:
            _check_keys(header, batch)
        if settings.schema:
            _check_values(settings.schema, batch)
        headers.append(header)
        position = end
    if not headers:
        raise Refused("cannot accept a write without records", code="invalid_record")
    if len(headers) > 1 and any(header.producer_id >= 0 for header in headers):
        raise Refused("cannot accept several batches from an idempotent producer in one write", code="invalid_record")
    return headers


def _check_fields(header: BatchHeader, settings: TopicSettings, now_ms: int) -> None:
    if header.records <= 0 or header.records != header.last_offset_delta + 1:
        raise Refused(
            f"cannot accept a batch of {header.records} records that spans {header.last_offset_delta + 1} offsets",
            code="invalid_record",
        )
    if header.attributes & CONTROL:
        raise Refused("cannot accept a control batch from a producer", code="invalid_record")
    if header.attributes & 7 > _CODEC_MAX:
        raise Refused("cannot accept a batch with an unknown compression codec", code="unsupported_compression")
    if header.producer_id >= 0 and (header.producer_epoch < 0 or header.base_sequence < 0):
        raise Refused("cannot accept an idempotent batch without an epoch and a sequence number", code="invalid_record")
    if not settings.append_time and header.max_timestamp_ms > now_ms + settings.timestamp_after_max_ms:
        raise Refused(
            f"cannot accept a record with a timestamp {header.max_timestamp_ms - now_ms} ms in the future",
            hint="check the producer's clock or raise message.timestamp.after.max.ms",
            code="invalid_timestamp",
        )


def _check_keys(header: BatchHeader, batch: memoryview) -> None:
    try:
        keyless = [index for index, record in enumerate(unpack(batch)) if record.key is None]
    except Refused:  # the codec is not installed; consumers can still read the batch, and compaction skips it
        return
    if keyless:
        raise Refused(
            f"cannot accept {header.records} records: the topic is compacted, but a record has no key",
            code="invalid_record",
            records=[(index, "the record has no key") for index in keyless[:FAULTS_MAX]],
        )


def _check_values(schema: str, batch: memoryview) -> None:
    """Check each value against the topic's schema. A batch that cannot be decoded is rejected."""
    validator = record_schema(schema)
    results = (
        (index, validator.fault(record.value, _version(validator, record)))
        for index, record in enumerate(unpack(batch))
    )
    faults = list(islice(((index, fault) for index, fault in results if fault), FAULTS_MAX))
    if faults:
        index, fault = faults[0]
        raise Refused(f"cannot accept record {index} of a batch: {fault}", code="invalid_record", records=faults)


def _version(validator: RecordSchema, record: Record) -> str:
    """The record's schema version, if the schema converts between versions."""
    return header_text(record, "hw-version") if validator.converted else ""


def set_offset(data: memoryview, position: int, header: BatchHeader, offset: int, append_time_ms: int) -> BatchHeader:
    """Patch the offset and, unless it is -1, the append time of the batch at `position`. Return its new header."""
    _INT64.pack_into(data, position, offset)
    _EPOCH.pack_into(data, position + 12, LEADER_EPOCH)
    if append_time_ms < 0:
        return BatchHeader(offset, header[1], LEADER_EPOCH, *header[3:])
    _ATTRIBUTES.pack_into(data, position + CRC_FROM, header.attributes | _LOG_APPEND_TIME)
    _INT64.pack_into(data, position + 35, append_time_ms)
    crc = google_crc32c.value(data[position + CRC_FROM : position + header.size].tobytes())
    _CRC.pack_into(data, position + 17, crc)
    patched = read_header(data, position)
    assert patched is not None
    return patched
