"""What a user sees of the plant on one platform: records, query results, alarms and notifications.

Each result has a name, such as `alarms tripped slow`. Whatever differs between two runs of one version is removed:
paths, the number of polls, durations, and current times.
"""

import json
import re
from collections import defaultdict
from collections.abc import Iterator
from datetime import datetime
from itertools import groupby
from typing import Any, NamedTuple

from pyarrow import parquet

from headworks.records.event_order import ORDER_HEADER
from headworks.streams.address import read
from headworks.streams.log.record_batch import Record
from support.cli import Done, Site
from support.receivers import HttpServer
from support.stages import consume

Results = dict[str, list[Any]]
TOPICS = ("meter", "plc", "rooms", "parts", "yields")
RULES = ("overvoltage", "tripped", "hot", "scrap")
USER_ZONE = "America/New_York"
_BY_DATE = "select time::date as day, sum(scrap) / sum(total) as ratio from {} group by 1 order by 1"
_EXPORT = ("select time, key, scrap, total from parts order by time", "--from", "2025-03-01", "--until", "2025-03-02")
_POLLS = "records meter meter"
_DURATION = re.compile(r"(?<=alert lasted )[^)]+")
_CURRENT_TIME = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+(Z|\+00:00)")


class Platform(NamedTuple):
    """The platform of one version, with the port of its webhook source and the receiver of its notifications."""

    version: str
    site: Site
    webhook_port: int
    receiver: HttpServer

    def records(self, topic: str) -> list[Record]:
        return [record for _, record in consume(str(read(self.site.home)), topic)]

    def archived_rows(self) -> int:
        return sum(parquet.read_metadata(file).num_rows for file in self.site.folder.glob("archive/*.parquet"))

    def open_alarms(self) -> list[str]:
        """The alarms of which the receiver has heard no recovery."""
        latest = {about: kind for kind, about in self.receiver.alerts() if about.startswith("rule:")}
        return [about for about, kind in latest.items() if kind != "AlertSolved"]

    def has_notified(self, kind: str, alarms: tuple[str, ...]) -> bool:
        """Whether the receiver has an item of this kind for each `RULE:KEY`."""
        return {(kind, f"rule:{alarm}") for alarm in alarms} <= set(self.receiver.alerts())


def results_of(platform: Platform) -> Results:
    results: Results = defaultdict(list)
    for name, item in (*_records(platform), *_alarms(platform), *_notifications(platform)):
        results[name].append(item)
    good_polls = [poll for poll in results[_POLLS] if poll["quality"] == "good"]  # others timed out on a busy machine
    results[_POLLS] = [poll for poll, _ in groupby(good_polls)]
    history = "archive" if platform.version == "0.3.0" else "history.parts"  # which 0.4.0 added
    results["query by date"] = _query(platform, _BY_DATE.format(history), "--json").json["rows"]
    results["query export of a day"] = _query(platform, *_EXPORT, "--csv").out.splitlines()
    return dict(results)


def _query(platform: Platform, *arguments: str) -> Done:
    return platform.site.hw("query", *arguments, env={"TZ": USER_ZONE}).good()


def _records(platform: Platform) -> Iterator[tuple[str, Any]]:
    for topic in TOPICS:
        for record in platform.records(topic):
            fields = json.loads(record.value or b"")
            times = {name: _milliseconds(fields[name]) for name in ("source_time", "arrival_time") if name in fields}
            fields |= dict.fromkeys(times, "TIME")
            if topic in ("parts", "yields"):
                fields["$time"] = record.timestamp_ms
            elif topic == "plc":
                fields["$time"] = _field_with(record.timestamp_ms, times)
            headers = {name: (value or b"").decode() for name, value in record.headers}
            if ORDER_HEADER in headers:
                headers[ORDER_HEADER] = _field_with(int(headers[ORDER_HEADER]), times)
            fields["$headers"] = headers
            yield f"records {topic} {(record.key or b'').decode()}", fields


def _milliseconds(time: str) -> int:
    return round(datetime.fromisoformat(time).timestamp() * 1000)


def _field_with(time_ms: int, times: dict[str, int]) -> str:
    return next((name for name in times if times[name] == time_ms), "neither")


def _alarms(platform: Platform) -> Iterator[tuple[str, Any]]:
    for rule in RULES:
        for record in platform.records(f"alerts.{rule}"):
            transition = json.loads(_CURRENT_TIME.sub("TIME", (record.value or b"").decode()))
            yield f"alarms {rule} {transition['subject']}", transition


def _notifications(platform: Platform) -> Iterator[tuple[str, Any]]:
    """Only those of rules: a later version may warn of more."""
    for post in platform.receiver.posts:
        for item in post.body["items"]:
            if item["unit"].startswith("rule:"):
                _, rule, key = item["unit"].split(":")
                timeless = {name: value for name, value in item.items() if name not in ("since", "until")}
                text = json.dumps(timeless).replace(str(platform.site.root), "ROOT")
                text = _DURATION.sub("DURATION", _CURRENT_TIME.sub("TIME", text))
                yield f"notifications {rule} {key}", json.loads(text) | {"at": type(item["at"]).__name__}
