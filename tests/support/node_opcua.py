"""An OPC UA server that shares no code with the client: node-opcua, with the limits of a small controller."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.foreign_clients import fetch_node_package
from support.ports import free_port
from support.waiting import wait_for

PACKAGE = "node-opcua@2.193.0"
CERTIFICATE = "server/own/certs/certificate.pem"  # within the server's directory


def fetch() -> Path:
    """Install the package into build/, unless it is there."""
    directory = fetch_node_package(PACKAGE)
    assert directory, f"cannot install {PACKAGE}: it needs Node.js, npm and a registry"
    return directory / "node_modules"


@contextmanager
def node_opcua(directory: Path, **limits: object) -> Iterator[int]:
    """Yield the port. `limits` are node-opcua's server capabilities, and the settings of node_opcua.mjs."""
    (directory / "node_modules").symlink_to(fetch())
    program = shutil.copy(Path(__file__).with_suffix(".mjs"), directory)
    port, log = free_port(), directory / "server.log"
    command = ["node", program, json.dumps(limits | {"port": port})]
    with (
        log.open("w") as output,
        subprocess.Popen(command, cwd=directory, stdin=subprocess.PIPE, stdout=output, stderr=output) as server,
    ):
        try:
            wait_for(lambda: server.poll() is not None or "listening" in log.read_text(), "node-opcua to start")
            assert server.poll() is None, log.read_text()
            yield port
        finally:
            server.kill()
