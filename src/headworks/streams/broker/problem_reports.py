"""The broker's problem reports for `hw status`, `hw topic` and `hw doctor`, with one problem per line.

In `runtime/broker/`, `troubles` lists corrupt data, `shortages` exhausted resources, `listener` problems with the
external listener, `rejected` incompatible clients, and `shared-keys` keys that several edge nodes write.
"""

import json
import sys
from pathlib import Path
from typing import NamedTuple

from headworks.foundation.files import lines_of, replace
from headworks.home import Layout
from headworks.streams.address import directory_lock
from headworks.streams.log.open_files import spare_descriptors


class SharedKey(NamedTuple):
    """A key, and two of the nodes that write it."""

    topic: str
    key: str
    nodes: list[str]


def damages(home: Path) -> dict[str, str]:
    """Detected corruption, by partition (`orders-0`), or by topic if its metadata is corrupt."""
    return {
        name: problem for name, _, problem in (line.partition(": ") for line in lines_of(home / Layout.BROKER_DAMAGES))
    }


def shortages(home: Path) -> list[str]:
    """Exhausted resources that currently make clients wait, such as file descriptors or memory."""
    return lines_of(home / Layout.BROKER_SHORTAGES)


def listener_problems(home: Path) -> list[str]:
    """Problems that block remote users, such as a port in use, an expired certificate or a missing password."""
    return lines_of(home / Layout.BROKER_LISTENER)


def rejected_clients(home: Path) -> list[str]:
    """The clients that the broker recently disconnected for an unsupported protocol version."""
    return lines_of(home / Layout.BROKER_REJECTED)


def shared_keys(home: Path) -> list[SharedKey]:
    """An example for each topic in which edge nodes have recently written the same key."""
    return [SharedKey(*json.loads(line)) for line in lines_of(home / Layout.BROKER_SHARED_KEYS)]


class ProblemReports:
    """Rewrites the report files when they change, and logs new problems."""

    def __init__(self, home: Path) -> None:
        self._home = home
        self._spare = spare_descriptors()
        self._written: dict[str, list[str]] = {}  # by file; the report of an earlier broker may be outdated

    def write(
        self, damaged: list[str], missing: list[str], listener: list[str], rejected: list[str], shared: list[SharedKey]
    ) -> None:
        """Report the current problems."""
        self._write(Layout.BROKER_DAMAGES, "damaged", damaged)
        self._write(Layout.BROKER_SHORTAGES, "short", missing)
        self._write(Layout.BROKER_LISTENER, "listener", listener)
        self._write(Layout.BROKER_REJECTED, "rejected", rejected)
        self._write(Layout.BROKER_SHARED_KEYS, "shared key", list(map(json.dumps, shared)))

    def _write(self, file: str, kind: str, lines: list[str]) -> None:
        before = self._written.get(file)
        if lines == before:
            return
        with self._spare, directory_lock(self._home):
            replace(self._home / file, "".join(f"{line}\n" for line in lines).encode(), durable=False)
        self._written[file] = lines
        for line in lines:
            if line not in (before or ()):
                print(f"{kind}: {line}", file=sys.stderr, flush=True)
