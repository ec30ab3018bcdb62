"""Reads sample records for `hw stage try` and `hw init --from`, without moving any position."""

import threading
import time
from operator import attrgetter

from headworks.connector_api.discovery import WAIT_S, Discovery, DiscoveryRequest, FoundDevice
from headworks.connectors.lines.runtime.chunks import CHUNK_BYTES, MARK_BYTES, mark_at, read_chunk
from headworks.connectors.lines.runtime.follower import FileFollower
from headworks.connectors.lines.runtime.instrument import InstrumentSource
from headworks.connectors.lines.runtime.ledger import FileEntry, State
from headworks.connectors.lines.runtime.listing import LogFile, Replaced
from headworks.connectors.lines.runtime.poller import FilePoller
from headworks.errors import NotFound, Refused, Unavailable
from headworks.model.stage.specs import StageSpec
from headworks.stage.assemble import routes_of, source_of
from headworks.stage.interface import Preview
from headworks.stage.live_source import MALFORMED
from headworks.stage.transforms.field_proposal import proposed_fields
from headworks.streams.log.record_batch import Record

FILES_MAX = 20
DISCOVERED_ROWS = 100


def preview(source: object, count: int, wait_s: float = WAIT_S) -> Preview:
    """See `Connector.preview`. Rows that would become dead letters are only mentioned."""
    if isinstance(source, FileFollower):
        sample = _newest_rows(source, count)
    elif isinstance(source, FilePoller):
        records = [record for path in source.paths()[: max(count, FILES_MAX)] for record in source.read_file(path)]
        source.update_warning()
        sample = Preview(records, warning=source.warning)
    else:
        assert isinstance(source, InstrumentSource)
        sample = Preview(_next_lines(source, count, wait_s))
    faults = [reason.decode() for record in sample.records if (reason := dict(record.headers).get(MALFORMED))]
    warnings = [sample.warning, *(f"would be dead-lettered: {reason}" for reason in faults[-1:])]
    records = [record for record in sample.records if MALFORMED not in dict(record.headers)]
    return Preview(records, warning="; ".join(filter(None, warnings)))


def discover(request: DiscoveryRequest) -> Discovery:
    """See `connector_api/discovery.py`."""
    address = request.address
    (route,) = routes_of(StageSpec("readings", ("readings",)), 1, threading.Event())
    sample = preview(source_of(route._replace(source=address)), DISCOVERED_ROWS, request.wait_s)
    records = [record for record in sample.records if b'"quality":"bad"' not in (record.value or b"")]
    if "every" in address.options:  # it is no field of the device
        records = [item._replace(value=(item.value or b"").replace(b',"quality":"good"', b"")) for item in records]
    if not records:
        hint = sample.warning or "check the address and `pattern`; for an instrument, listen longer with `--wait 60`"
        raise NotFound(f"cannot find a reading in {address.shown}", hint=hint)
    keys = {(record.key or b"").decode() for record in records}
    name = keys.pop() if len(keys) == 1 and address.kind == "file" else address.kind
    warnings, proposed = [sample.warning], proposed_fields(records)
    if (
        address.kind == "file"
        and "every" not in address.options
        and (proposed.zone_note or "time" not in proposed.entries)
    ):
        remedy = (
            "uncomment `time` in `fields` and add its `zone=`" if proposed.zone_note else "declare `time` in `fields`"
        )
        warnings.append(f"existing rows will get the time of their file's last change; to keep their own, {remedy}")
    return Discovery([FoundDevice(messages=records, name=name)], warnings)


def _next_lines(source: InstrumentSource, count: int, wait_s: float) -> list[Record]:
    records, deadline = list[Record](), time.monotonic() + wait_s
    try:
        for received in source.listen(lambda: time.monotonic() < deadline):
            records += received
            if len(records) >= count:
                break
    except OSError as error:
        if not records:
            raise Unavailable(source.failure(error)) from error
    return records[:count]


def _newest_rows(source: FileFollower, count: int) -> Preview:
    try:
        files = sorted(source.pattern.list_files(), key=attrgetter("modified_ns"), reverse=True)
    except OSError as error:
        raise Unavailable(f"cannot list {source.address.shown}: {error.strerror}") from error
    records = list[Record]()
    warning = "" if files else f"no file matches {source.address.shown}"
    for file in files[:FILES_MAX]:
        try:
            records[:0] = _last_rows(source, file)[len(records) - count :]
        except (OSError, Replaced, Refused) as error:
            hint = f" ({error.hint})" if isinstance(error, Refused) and error.hint else ""
            reason = error.message if isinstance(error, Refused) else getattr(error, "strerror", "it has been replaced")
            warning = warning or f"cannot read {file.name}: {reason}{hint}"
        if len(records) >= count:
            break
    return Preview(records, warning=warning)


def _last_rows(source: FileFollower, file: LogFile) -> list[Record]:
    entry = FileEntry(0, file.inode)
    if (offset := file.size - CHUNK_BYTES + 2 * MARK_BYTES) > 0:
        with file.opened() as opened:
            entry = entry._replace(read=mark_at(opened, offset - offset % 2), state=State.TORN)
    chunk = read_chunk(file, entry, source.reader, CHUNK_BYTES, is_settled="settle" in source.address.options)
    if chunk.problem:
        raise chunk.problem
    if source.clock_changes.is_needed:
        source.clock_changes.resolve(chunk, entry.pace)
    return source.records_of(file, chunk.rows[offset > 0 :], time.time_ns() // 1_000_000)
