"""Reads whole small files at an interval, such as the sensor values in /sys. Each file is a device."""

import os
import stat
import time
from collections import deque

from headworks.connector_api.fields import parse_rule
from headworks.connectors.lines.runtime.listing import FILES_MAX, FilePattern
from headworks.connectors.lines.runtime.naming import Naming
from headworks.connectors.lines.runtime.rows import ROW_BYTES_MAX, RowReader
from headworks.errors import Refused
from headworks.foundation.control_characters import escape_controls
from headworks.foundation.durations import duration
from headworks.foundation.sizes import first_few
from headworks.model.signals.device_readings import DeviceFault, SourceStatus
from headworks.model.stage.specs import FORMAT_FIELD
from headworks.records.typed_records import encode_exact
from headworks.stage.live_source import Connection, LiveSource
from headworks.stage.missed_input import PollSchedule
from headworks.stage.route import Route
from headworks.stage.transforms.payloads import documents
from headworks.streams.log.record_batch import Record

RETRY_S = 0.05  # a file is empty for a moment while it is rewritten


class FilePoller(LiveSource):
    """See `LiveSource`. Each call of `receive` reads one file, because a 1-Wire sensor takes most of a second."""

    notes_time = True

    def __init__(self, route: Route) -> None:
        super().__init__(route)
        self.address = address = route.source
        self._pattern = FilePattern(address.place)
        self._naming = Naming(self._pattern)
        self._keys = dict[str, str]()  # by path
        self._format = route.spec.payload_format or "json"
        self._reader = RowReader(address, self._format)
        self._schedule = PollSchedule(duration(address.options["every"]))
        rules = [parse_rule(name, text) for name, text in route.spec.fields if name != FORMAT_FIELD]
        self._keeps_keys = all(rule.name != "key" for rule in rules)
        self._declared = [rule.path[0] for rule in rules if rule.path and not rule.metadata]
        self._fields = dict[str, list[str]]()  # of each file that has matched in this run
        self._due = deque[str]()
        self._faults = dict[str, DeviceFault]()

    def status(self) -> SourceStatus:
        return SourceStatus(
            faults=dict(self._faults) if self._keeps_keys else {},
            is_list=self._keeps_keys,
            is_starting=not self.connection.since_s,
            every_s=self._schedule.every_s,
        )

    def receive(self, wait_s: float) -> list[Record]:
        if not self._due:
            if (early_s := self._schedule.due_at - time.monotonic()) > 0:
                self._stopping.wait(min(wait_s, early_s))
                return []
            self.connection = self.connection if self.connection.since_s else Connection(time.monotonic())
            self._due.extend(self.paths())
            self.count_restart_gap(self._schedule.every_s, len(self._due))
            self.missed.skipped(self._schedule.advance() * len(self._due), self._schedule.every_s)
        records = self.read_file(self._due.popleft()) if self._due else []
        self.update_warning()
        return records

    def paths(self) -> list[str]:
        """A file that has vanished stays a device, with bad readings."""
        for path in self._pattern.paths()[: FILES_MAX + 1 - len(self._fields)]:
            self._fields.setdefault(path, [])
        return list(self._fields)

    def update_warning(self) -> None:
        """Sum up the faults."""
        faults = [f"{key} ({fault.reason})" for key, fault in self._faults.items()]
        if len(self._fields) > FILES_MAX:
            self.warning = f"more than {FILES_MAX:,} files have matched, so some are not read"
        elif not self._fields:
            self.warning = f"no file matches {self.address.shown}"
        else:
            self.warning = escape_controls(f"cannot read {first_few(faults)}") if faults else ""
            self.note_device_warning(self.warning if self._keeps_keys else "")

    def read_file(self, path: str) -> list[Record]:
        """Only JSON can express a bad reading. In other formats, the device just becomes overdue."""
        name = self._pattern.name_of(path).encode(errors="replace").decode()
        key = self.address.options.get("key") or self._keys.get(path, name)
        try:
            if self._naming.is_stated and path not in self._keys:
                key = self._keys[path] = self._naming.stated_key(name)
            value = self._value(path)
            self._faults.pop(key, None)
        except (OSError, ValueError, Refused) as error:
            self._faults[key] = DeviceFault(getattr(error, "strerror", None) or str(error))
            if self._format != "json":
                return []
            names = [*self._fields[path], *self._declared] or ["value"]
            value = encode_exact(dict.fromkeys(names) | {"quality": "bad"})
        return [Record(key.encode(), value, (), time.time_ns() // 1_000_000)]

    def _value(self, path: str) -> bytes:
        if not (content := _content(path)):
            time.sleep(RETRY_S)
            content = _content(path)
        if not (text := self._reader.text_of(content).strip()):
            raise ValueError("it is empty")
        if (value := self._reader.value_of(text)) is None:
            raise ValueError("`pattern` does not match")
        if self._format != "json":
            return value
        (fields,) = documents(value, "json")
        self._fields[path] = list(fields)
        return encode_exact(fields | {"quality": fields.get("quality", "good")})


def _content(path: str) -> bytes:
    if not stat.S_ISREG(os.stat(path).st_mode):  # opening a pipe would block
        raise ValueError("it is not a regular file")
    with open(path, "rb") as file:
        content = file.read(ROW_BYTES_MAX + 1)
    if len(content) > ROW_BYTES_MAX:
        raise ValueError(f"it is larger than {ROW_BYTES_MAX:,} bytes")
    return content
