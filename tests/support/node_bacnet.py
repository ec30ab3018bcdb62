"""BACnet/IP devices that share no code with the driver: @bacnet-js/client, with the handlers in node_bacnet.mjs."""

import json
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from support.foreign_clients import fetch_node_package

PACKAGE = "@bacnet-js/client@3.3.2"


def fetch() -> Path:
    """Install the package into build/, unless it is there."""
    directory = fetch_node_package(PACKAGE)
    assert directory, f"cannot install {PACKAGE}: it needs Node.js, npm and a registry"
    return directory / "node_modules"


class NodeBacnet:
    """One process, which serves any number of devices."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def start(self, **settings: object) -> int:
        """Start a device with the settings of node_bacnet.mjs, and return its port."""
        return int(self._call({"start": settings}))

    def requests(self, port: int) -> list[dict[str, Any]]:
        """The device's requests since the last call."""
        return list(self._call({"requests": port}))

    def writes(self, port: int) -> list[list[Any]]:
        """All WriteProperty requests so far, each with its object, application tag, value and priority."""
        return list(self._call({"writes": port}))

    def _call(self, command: Mapping[str, object]) -> Any:
        assert self._process.stdin and self._process.stdout
        print(json.dumps(command), file=self._process.stdin, flush=True)
        return json.loads(self._process.stdout.readline())


@contextmanager
def node_bacnet(directory: Path) -> Iterator[NodeBacnet]:
    """Start the process, without devices."""
    (directory / "node_modules").symlink_to(fetch())
    program = shutil.copy(Path(__file__).with_suffix(".mjs"), directory)
    with subprocess.Popen(["node", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield NodeBacnet(process)
        finally:
            process.kill()
