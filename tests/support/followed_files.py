"""Runs the file source in simulated time. A list replaces the topic, and a dictionary the memory of the home."""

import json
import os
from pathlib import Path
from typing import Any

import pytest

from headworks.connectors.lines.runtime import follower
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import StageSpec
from headworks.stage import live_source
from headworks.stage.live_source import MALFORMED
from headworks.streams.broker.group_coordinator import METADATA_BYTES_MAX
from headworks.streams.log.record_batch import Record
from support.routes import source_at


class Following:
    """A stage with its stored position. It also stands in for the modules `time` and `memory` of the source."""

    def __init__(self, patch: pytest.MonkeyPatch, directory: Path, pattern: str, **settings: Any) -> None:
        self.directory, self.now_s = directory, 1_800_000_000.0
        self.spec = StageSpec(f"file:{directory}/{pattern}", ("out",), **settings)
        self.records, self.dead_letters, self.incidents = list[Record](), list[Record](), list[str]()
        self.stored = dict[int, Position]()
        self.facts = dict[str, str]()
        self.stored_chars = 0
        patch.setattr(follower, "time", self)
        patch.setattr(live_source, "time", self)
        patch.setattr(follower, "memory", self)
        self.restart()

    def monotonic(self) -> float:
        return self.now_s - 1e9

    def time(self) -> float:
        return self.now_s

    def time_ns(self) -> int:
        return round(self.now_s * 1000) * 10**6

    def is_home_migrated(self) -> bool:
        return True

    def recall_all(self) -> dict[str, str]:
        return dict(self.facts)

    def store(self, key: str, value: str) -> None:
        self.facts[key] = value
        self.stored_chars += len(value)

    def append(self, name: str, content: str | bytes) -> Path:
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("ab") as file:
            file.write(content.encode() if isinstance(content, str) else content)
        return self.touch(path)

    def touch(self, path: Path) -> Path:
        self.now_s += 0.001
        os.utime(path, ns=(self.time_ns(), self.time_ns()))
        return path

    def restart(self, after_s: float = 0.0) -> None:
        self.now_s += after_s
        self.source = source_at(self.spec.source, spec=self.spec, report=self.incidents.append)
        self.stored = self.source.resume(self.stored)

    def step(self, crash_after: int | None = None) -> None:
        """Read once. With `crash_after`, commit at most so many records, as after a split batch, and restart."""
        for batch in self.source.read(self.stored, 0.0):
            records, position = batch.records, batch.following
            if crash_after is not None and crash_after <= len(records):
                records = records[:crash_after]
                position = batch.positions[:crash_after][-1] if records else self.stored[0]
            assert len(position.note) < METADATA_BYTES_MAX - 100
            assert [record.offset for record in records] == list(range(self.stored[0].offset, position.offset))
            for record in records:
                (self.dead_letters if MALFORMED in dict(record.headers) else self.records).append(record)
            self.stored = {0: position}
            self.source.acknowledge(self.stored)
        if crash_after is not None:
            self.restart()

    def run(self, seconds: float = 5.0, step_s: float = 1.0) -> list[Any]:
        """Let time pass, and return all values so far."""
        for _ in range(round(seconds / step_s)):
            self.now_s += step_s
            before = None
            while before != self.stored:
                before = self.stored
                self.step()
        is_json = self.source.reader.makes_json
        return [json.loads(item.value or b"") if is_json else (item.value or b"").decode() for item in self.records]
