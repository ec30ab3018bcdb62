"""A unit's side of the channel: the socket and token of a live run, and a curl client."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from websockets.sync.client import ClientConnection, unix_connect

from headworks.unit import Unit
from support.platform import Platform
from support.waiting import wait_for


def environment(platform: Platform, name: str) -> dict[str, str]:
    """The environment of a running instance, as its program sees it."""

    def read() -> dict[str, str]:
        pid = platform.instance(name)["pid"]
        entries = Path(f"/proc/{pid}/environ").read_bytes().decode().split("\0")
        variables = dict(entry.split("=", 1) for entry in entries if entry)
        return variables if "HEADWORKS_TOKEN" in variables else {}

    return wait_for(read, f"the environment of {name}")


def speaker(platform: Platform, name: str) -> Unit:
    """A `headworks.unit` client for this instance. The caller must close it."""
    given = environment(platform, name)
    return Unit(given["HEADWORKS_SOCKET"], given["HEADWORKS_TOKEN"])


@contextmanager
def connection(platform: Platform, name: str) -> Iterator[ClientConnection]:
    """A plain WebSocket to the channel."""
    token = environment(platform, name)["HEADWORKS_TOKEN"]
    with unix_connect(
        str(platform.socket),
        "ws://hw/v1/self/channel",
        additional_headers={"Authorization": f"Bearer {token}"},
        compression=None,
        open_timeout=60,
    ) as line:
        yield line


def heard(line: ClientConnection, kind: str) -> dict[str, Any]:
    """The next message of this kind."""
    while True:
        message = json.loads(line.recv(timeout=60))
        if message["type"] == kind:
            return dict(message)


class Shell:
    """Runs lines of a shell script as a unit would: with its environment and nothing else."""

    def __init__(self, platform: Platform, name: str) -> None:
        self.env = environment(platform, name)

    def run(self, script: str) -> bytes:
        """Return the script's output. In the script, `hw METHOD PATH …` calls the API with curl."""
        call = """hw() { method=$1 path=$2; shift 2
            curl -sS --max-time 120 --unix-socket "$HEADWORKS_SOCKET" -H "Authorization: Bearer $HEADWORKS_TOKEN" \\
                -X "$method" "$@" "http://hw/v1/self$path"; }
        """
        done = subprocess.run(
            ["/bin/sh", "-euc", call + script], env=self.env, capture_output=True, timeout=300, check=False
        )
        assert done.returncode == 0, done.stderr.decode()
        return done.stdout

    def ask(self, script: str) -> Any:
        """The response to the script's only request."""
        return json.loads(self.run(script))
