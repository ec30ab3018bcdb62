"""Writes the same generated topic to one platform of each version, and reads what their stages and rules make of it.

The input is a series of episodes, each with new devices:

    calm batches       plain numbers within all limits, or fields that no rule reads, so rules can skip them
    troubled batches   violations, nulls, mixed types and late records (`batches.py`)
    a last batch       a current record of each device, so that no late one counts as a clock that was set back

Each batch is sent once the previous one is processed, so frames have all sizes. No result depends on timing.
"""

import json
import time
from bisect import insort
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from itertools import cycle, islice
from random import Random

from pyarrow import parquet

from headworks.client import Client
from headworks.streams.address import read
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import END
from headworks.streams.log.record_batch import Record
from support.differential import batches
from support.differential.driver import described
from support.differential.plant_results import Platform, Results
from support.waiting import wait_for

CONFIG = """
topics:
  readings: {retention: forever, partitions: 1}
  copies: {retention: forever, partitions: 1}
  scaled: {retention: forever, partitions: 1}
  deltas: {retention: forever, partitions: 1}
  means: {retention: forever, partitions: 1}
  extremes: {retention: forever, partitions: 1}
stages:
  copies: {from: readings, to: copies}
  scaled: {from: readings, to: scaled, sql: "select a * 1.8 + 32 as f, b, c from records where b > 10"}
  deltas: {from: readings, to: deltas, sql: "select a - previous.a as delta from records", state: {late: skip}}
  means:
    {from: readings, to: means, window: 10m, late: 10m,
     sql: "select key, avg(a) as mean, count(b) as known, count(*) as n from records group by key"}
  extremes:
    {from: readings, to: extremes, window: 10m, late: 10m,
     sql: "select key, min(a) as low, max(b) as high, last(a, time) as a from records group by key"}
  archive: {from: readings, to: "parquet:archive/?every=1h"}
alerts:
  rules:
    high: {topic: readings, when: a > 40}
    latched: {topic: readings, when: b > 40, until: b < 10}
    lasting: {topic: readings, when: a > 20, for: 5m}
    pumps: {topic: readings, key: "pump-*", when: a > 30}
    valves: {topic: readings, key: "valve-*", when: a > 35 or b > 35}
    sum: {topic: readings, when: a + b > 60}
"""
SOURCE = ("readings", 0)
RULES = ("high", "latched", "lasting", "pumps", "valves", "sum")
STAGES, WINDOWS = ("copies", "scaled", "deltas"), ("means", "extremes")
KINDS = ("pump", "valve", "fan", "tank")
CALM_SIZES = (1, 3, 4, 7, 8, 9, 40, 600)  # around the thresholds for batches and runs
BURST_RECORDS = 22_000  # more than a frame, and than a row group of the archive
MINUTE_MS = 60_000
HISTORY_MS = 30 * 24 * 60 * MINUTE_MS
LATE_MS_MAX = 5 * MINUTE_MS  # within the `late` of the windows


class Generator:
    """Timestamps begin a month ago."""

    def __init__(self, seed: int) -> None:
        self._chance = Random(seed)
        self._start_ms = self._now_ms = (int(time.time() * 1000) - HISTORY_MS) // (60 * MINUTE_MS) * 60 * MINUTE_MS
        self._episodes = 0

    def episode(self, *, has_burst: bool = False, has_closed_windows: bool = False) -> Iterator[list[Record]]:
        """The batches of new devices."""
        self._episodes += 1
        keys = [f"{kind}-{self._episodes}-{number}".encode() for number in range(2) for kind in KINDS]
        yield self._calm(keys, len(keys))
        for _ in range(2):
            yield self._calm(keys, self._chance.choice(CALM_SIZES))
        if has_burst:
            yield self._calm(keys, BURST_RECORDS)
        for _ in range(2):
            yield [record._replace(value=b'{"other":1}') for record in self._calm(keys, len(keys))]
            yield self._troubled(keys, has_closed_windows=has_closed_windows)
        yield self._calm(keys, len(keys))

    def window_closer(self, key: bytes) -> list[Record]:
        """A record with this key, and another that closes its window."""
        first = self._calm([key], 1)
        self._now_ms += 30 * MINUTE_MS
        return first + self._calm([b"clock"], 1)

    def _times_ms(self, count: int) -> list[int]:
        """They lie in one window, or in several."""
        start_ms = self._now_ms + 1
        self._now_ms = start_ms + self._chance.choice((100, MINUTE_MS, 25 * MINUTE_MS))
        return sorted(self._chance.randint(start_ms, self._now_ms) for _ in range(count))

    def _calm(self, keys: Sequence[bytes], count: int) -> list[Record]:
        chance = self._chance
        return [
            Record(key, b'{"a":%d,"b":%.2f}' % (chance.randint(0, 9), chance.uniform(0, 9)), (), time_ms)
            for key, time_ms in zip(islice(cycle(keys), count), self._times_ms(count), strict=True)
        ]

    def _troubled(self, keys: Sequence[bytes], *, has_closed_windows: bool) -> list[Record]:
        chance, rows = self._chance, batches.batch(self._chance)
        records = []
        for (_, value, headers, _), due_ms in zip(rows, self._times_ms(len(rows)), strict=True):
            time_ms = due_ms
            if chance.random() < 0.15:
                is_too_late = has_closed_windows and chance.random() < 0.3
                time_ms = self._start_ms if is_too_late else due_ms - chance.randint(1, LATE_MS_MAX)
            encoded = tuple((name, text.encode()) for name, text in headers)
            records.append(Record(chance.choice(keys), None if value is None else value.encode(), encoded, time_ms))
        return records


class Run:
    """A platform with the configuration, and a client of its broker."""

    def __init__(self, platform: Platform) -> None:
        self._platform = platform
        platform.site.up(CONFIG)
        self._client = connect(str(read(platform.site.home)))
        self._sent = 0
        wait_for(lambda: len(self._positions("alert-")) == len(RULES), "the rules, which would skip older records")

    def close(self) -> None:
        self._client.close()

    def _positions(self, prefix: str) -> list[int]:
        """Those of the stages whose names begin like this."""
        groups = [name for name in self._client.list_groups() if name.startswith(f"main.{prefix}")]
        offsets = self._client.offsets_of_groups(groups).values()
        return [of_group[SOURCE] for of_group in offsets if SOURCE in of_group]

    def send(self, records: Sequence[Record]) -> None:
        self._client.producer().append(SOURCE[0], records)
        self._sent += len(records)
        assert self._client.offsets([SOURCE], END)[SOURCE] == self._sent

    def await_stages(self, *prefixes: str) -> None:
        for prefix in prefixes:
            wait_for(lambda prefix=prefix: set(self._positions(prefix)) == {self._sent}, prefix)

    def await_windows(self, key: bytes) -> None:
        for topic in WINDOWS:
            wait_for(lambda topic=topic: key in [record.key for record in self._platform.records(topic)], topic)

    def results(self) -> Results:
        """Stop the archive, which then writes a single file, and read everything."""
        site = self._platform.site
        self.await_stages(*STAGES, "alert-")
        wait_for(lambda: self._archive_has_read() == self._sent, "the archive")
        site.hw("stop", "archive").good()
        wait_for(self._platform.archived_rows, "the file")
        results: Results = defaultdict(list)
        for topic in (*STAGES, *WINDOWS):
            results[f"output {topic}"] = [record[:4] for record in self._platform.records(topic)]
        for record in self._platform.records(SOURCE[0]):
            results[f"input {(record.key or b'').decode()}"].append(record.value)
        for rule in RULES:
            for record in self._platform.records(f"alerts.{rule}"):
                results[f"transitions {rule} {(record.key or b'').decode()}"].append(json.loads(record.value or b""))
        for record in self._platform.records("readings.dlq"):
            headers = dict(record.headers)
            letter = int(headers["hw-dead-offset"] or 0), record.key, record.value
            insort(results[f"dead letters {headers['hw-dead-group']!r}"], letter)
        for file in sorted(site.folder.glob("archive/*.parquet")):
            types, columns, headers = described(parquet.ParquetFile(file).read())
            results["archive types"] += map(str, types)
            for name, values in (columns | {"headers": headers}).items():
                results[f"archive column {name}"] += values
        return dict(results)

    def _archive_has_read(self) -> int:
        (target,) = Client(self._platform.site.home).call("GET", "/v1/stages")["stages"]["main/archive"]
        return int(target["delivered"] + target["dead"])


def run_topic(platforms: list[Platform], seed: int, episodes: int) -> dict[str, Results]:
    """The results of each version. Records for closed windows are sent only once these have closed everywhere."""
    generator = Generator(seed)
    with ExitStack() as stack:
        runs = [stack.enter_context(closing(Run(platform))) for platform in platforms]

        def send(records: list[Record]) -> None:
            for run in runs:
                run.send(records)
            for run in runs:
                run.await_stages(STAGES[0])

        for half in (b"first half", b"second half"):
            is_second = half == b"second half"
            for number in range(episodes // 2):
                for records in generator.episode(has_burst=is_second and not number, has_closed_windows=is_second):
                    send(records)
            send(generator.window_closer(half))
            for run in runs:
                run.await_windows(half)
        return {platform.version: run.results() for platform, run in zip(platforms, runs, strict=True)}
