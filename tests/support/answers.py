"""Describes JSON output, unit environments and channel responses as lines, for comparison with the previous release.

An example line is `hw ps --json units[].pid int`. `python -m support.answers` starts its own platform and prints them.
"""

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from support.cli import Site, site
from support.waiting import wait_for

NAMES = 'command: [sh, -c, "env | cut -d= -f1"]'
UNITS = f"""
topics:
  orders: {{partitions: 2}}
services:
  web: {{command: [sh, -c, "echo ready; exec sleep 86400"], instances: 2, ready: {{log: ready}}}}
  shown: {{command: [sh, -c, "env | cut -d= -f1; exec sleep 86400"], ready: spawned, depends_on: [web]}}
tasks:
  good: {{command: [echo, done], trigger: {{every: 1h}}}}
  next: {{command: [echo, next], trigger: {{after: good}}}}
  bad: {{command: [sh, -c, "echo wrong >&2; exit 3"]}}
  nightly: {{{NAMES}, trigger: {{cron: "0 0 * * *"}}}}
  taker: {{{NAMES}, trigger: {{data: {{topic: orders}}}}}}
  filer: {{{NAMES}, trigger: {{file: {{path: "inbox/*", stable: 1s}}}}}}
  caller: {{command: [{sys.executable}, -P, {Path(__file__).with_name("channel_calls.py")}]}}
"""
PREPARED = (
    ("topic", "produce", "orders", '{"n": 1}'),
    ("topic", "tail", "orders", "--group", "billing", "-n", "1"),
    ("values", "set", "plc.level", "1.5"),
    ("store", "put", "/user/a/b", "text"),
    ("run", "good"),
    ("run", "bad"),
    ("backfill", "nightly", "25h"),
    ("hold", "next"),
)
ASKED = (
    "ps", "status", "status web.1", "logs -n 5", "events -n 1000", "why bad", "why web.1", "explain services",
    "config", "graph", "requests", "requests -a", "next", "validate", "plan", "doctor", "sessions", "topic ls",
    "topic describe orders", "topic lag", "topic lag billing", "topic tail orders -n 1", "values ls",
    "values get plc.level", "store ls /user", "store get /user/a/b", "rotate-events", "debug state", "version",
    "restart web.1", "reload web", "pause good", "resume good", "start web", "stop web.2", "start web.2",
    "unhold next", "run good", "run bad", "send web drain", "ps missing", "topic describe missing", "stop bad",
    "apply", "up --wait",
)  # fmt: skip


def lines(here: Site) -> list[str]:
    """The responses of a platform with the units above."""
    here.starts = True  # here every command is started once
    here.up(UNITS)
    (here.folder / "inbox").mkdir()
    (here.folder / "inbox/file").touch()
    for words in PREPARED:
        here.hw(*words)
    described = channel_lines(here.hw("run", "caller").good().out)
    for words in ASKED:
        done = here.hw(*words.split(), "--json")
        described.add(f"hw {words} --json exit {done.code}")
        for text in done.out.splitlines() if _is_lines(done.out) else [done.out]:
            described |= {f"hw {words} --json {entry}" for entry in shape(json.loads(text))} if text.strip() else set()
    names = wait_for(lambda: _names(here), "the names of variables")
    return sorted(described | {f"environment {entry}" for entry in names})


def channel_lines(output: str) -> set[str]:
    """The responses that `channel_calls.py` printed."""
    return {f"{label} {entry}" for label, answer in map(json.loads, output.splitlines()) for entry in shape(answer)}


def _names(here: Site) -> set[str] | None:
    """Wait for the environment variable names of a service and of backfill, record and file tasks."""
    names = {
        unit_name: here.hw("logs", unit_name, "--raw").out.split()
        for unit_name in ("shown", "nightly", "taker", "filer")
    }
    return {name for some in names.values() for name in some} if all(names.values()) else None


def _is_lines(text: str) -> bool:
    try:
        json.loads(text)
    except ValueError:
        return True
    return False


def shape(value: Any, at: str = "") -> Iterator[str]:
    """The fields of a response with their types. Null fields have no type, and dynamic keys become `*`."""
    if isinstance(value, dict):
        for name, below in value.items():
            yield from shape(below, f"{at}.{name}".lstrip("."))
    elif isinstance(value, list):
        for below in value:
            yield from shape(below, f"{at}[]")
    yield f"{at or '.'} {'' if value is None else type(value).__name__}".rstrip()


if __name__ == "__main__":
    with site() as place:
        sys.stdout.write("\n".join(lines(place)) + "\n")
