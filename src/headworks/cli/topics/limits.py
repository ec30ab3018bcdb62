"""`hw topic limits`: the embedded broker's limits and user quotas, with their current usage."""

import time
from pathlib import Path

import msgspec

from headworks.cli.text import Display, columns
from headworks.client import Answer
from headworks.client.responses import Topics
from headworks.errors import Refused
from headworks.foundation.durations import span
from headworks.foundation.sizes import size
from headworks.streams.broker.usage import read_usage

FIRST_REPORT_WAIT_S = 2.0  # a newly started broker needs a moment to report its usage


def limits_response(home: Path, topics_info: Topics) -> Answer:
    """Return `hw.limits/1`. `topics_info` is the `hw.topics/1` response."""
    if topics_info.get("broker") == "external":
        hint = "use Kafka's tools: kafka-configs.sh --describe --entity-type users"
        raise Refused("cannot show the limits of an external Kafka cluster", hint=hint)
    until = time.monotonic() + FIRST_REPORT_WAIT_S
    while not (usage := read_usage(home)).limits and time.monotonic() < until:
        time.sleep(0.05)
    response: Answer = msgspec.to_builtins(usage)
    return response


def limits_view(response: Answer, display: Display) -> list[str]:
    """A table of limits, and one of quotas if there are users."""
    limits = [[entry["name"], f"{entry['used']:,}", f"{entry['limit']:,}"] for entry in response["limits"]]
    quotas = [
        [
            entry["user"],
            entry["direction"],
            "none" if entry["quota"] is None else f"{size(entry['quota'])}/s",
            f"{size(entry['rate'])}/s",
            size(entry["bytes"]),
            span(entry["delayed_s"]) if entry["delayed_s"] else "",
        ]
        for entry in response["quotas"]
    ]
    lines = columns(["LIMIT", "USED", "MAX"], limits, display)
    heads = ["USER", "DIRECTION", "QUOTA", "RATE", "TOTAL", "DELAYED"]
    return [*lines, "", *columns(heads, quotas, display)] if quotas else lines
