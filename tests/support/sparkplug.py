"""Sparkplug messages for tests in process, and an edge node that shares no code with the source."""

import json
import shutil
import struct
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from headworks.streams.log.record_batch import Record
from support.foreign_clients import fetch_node_package
from support.waiting import wait_for

PACKAGE = "sparkplug-client@3.2.4"
_NUMBERS = {"name": 1, "alias": 2, "time": 3, "type": 4, "historical": 5, "null": 7, "properties": 9}
_NUMBERS |= {"int": 10, "long": 11, "boolean": 14, "text": 15, "bytes": 16, "dataset": 17, "template": 18}


def varint(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def encode_field(number: int, value: int | bytes) -> bytes:
    """Encode by field number, independently of the schema under test."""
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    return varint(number << 3 | 2) + varint(len(value)) + value


def fields(*entries: tuple[int, Any]) -> bytes:
    return b"".join(encode_field(number, item.encode() if isinstance(item, str) else item) for number, item in entries)


def metric(double: float | None = None, **parts: Any) -> bytes:
    value = b"" if double is None else b"\x69" + struct.pack("<d", double)
    return fields(*((_NUMBERS[name], part) for name, part in parts.items())) + value


def quality(code: int) -> bytes:
    return fields((1, "Quality"), (2, fields((1, 3), (3, code))))


def message(kind: str, path: str, sequence: int | None, *metrics: bytes, at_ms: int) -> Record:
    """`path` is that of a node or a device in the group `g`."""
    numbered = [] if sequence is None else [(3, sequence)]
    payload = fields((1, at_ms), *((2, item) for item in metrics), *numbered)
    return Record(f"spBv1.0/g/{kind}/{path}".encode(), payload, (), at_ms)


class EdgeNode:
    """See sparkplug.mjs."""

    def __init__(self, process: subprocess.Popen[str], log: Path) -> None:
        self.process, self._log = process, log

    @property
    def lines(self) -> list[str]:
        return self._log.read_text().splitlines()

    def call(self, *arguments: object) -> None:
        print(json.dumps(arguments), file=self.process.stdin, flush=True)

    def send(self, device: str, *metrics: dict[str, Any]) -> None:
        self.call("publishDeviceData", device, {"timestamp": int(time.time() * 1000), "metrics": metrics})


@contextmanager
def edge_node(directory: Path, url: str, births: dict[str, list[dict[str, Any]]]) -> Iterator[EdgeNode]:
    """The node `plant/edge`. `births` has the metrics of each device, and under the empty name, its own."""
    installed = fetch_node_package(PACKAGE)
    assert installed, f"cannot install {PACKAGE}: it needs Node.js, npm and a registry"
    (directory / "node_modules").symlink_to(installed / "node_modules")
    program, log = shutil.copy(Path(__file__).with_suffix(".mjs"), directory), directory / "edge.log"
    command = ["node", program, url, "edge", json.dumps(births)]
    with (
        log.open("w") as output,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=output, text=True) as process,
    ):
        try:
            node = EdgeNode(process, log)
            wait_for(lambda: process.poll() is not None or "born" in node.lines, "the edge node")
            assert process.poll() is None, node.lines
            yield node
        finally:
            process.kill()
