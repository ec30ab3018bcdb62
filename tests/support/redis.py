"""A Redis server of Debian's package for tests."""

import json
import signal
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from support.ports import free_port
from support.waiting import TIMEOUT_S, wait_for

PASSWORD = "open-sesame-4711"


class Server:
    """A restartable server that keeps its data."""

    def __init__(self, folder: Path) -> None:
        self._folder, self.port = folder, free_port()
        self.url = f"redis://:{PASSWORD}@127.0.0.1:{self.port}/0"
        self._process: subprocess.Popen[bytes] | None = None

    def start(self, *options: str) -> None:
        """Start the server and wait until it responds. `options` override the default settings."""
        settings = ("--bind", "127.0.0.1", "--requirepass", PASSWORD, "--appendonly", "yes", "--save", "")
        command = ("redis-server", "--port", str(self.port), "--dir", str(self._folder), *settings, *options)
        self._process = subprocess.Popen(command, stdout=subprocess.DEVNULL)
        wait_for(lambda: self.run("ping") == "PONG", "Redis")

    def run(self, *words: str) -> str:
        """The output of `redis-cli`."""
        command = ("redis-cli", "--no-auth-warning", "-p", str(self.port), "-a", PASSWORD, *words)
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()

    def run_all(self, commands: Iterable[str]) -> None:
        """Run many commands, in the syntax of `redis-cli`."""
        command = ("redis-cli", "--no-auth-warning", "-p", str(self.port), "-a", PASSWORD)
        subprocess.run(command, input="\n".join(commands), stdout=subprocess.DEVNULL, text=True, check=True)

    def entries(self, stream: str) -> list[dict[str, str]]:
        """The fields of each entry of a stream."""
        entries = json.loads(self.run("--json", "xrange", stream, "-", "+"))
        return [dict(zip(fields[::2], fields[1::2], strict=True)) for _, fields in entries]

    def kill(self) -> None:
        """Kill the server."""
        assert self._process is not None
        self._process.send_signal(signal.SIGKILL)
        self._process.wait(TIMEOUT_S)


@contextmanager
def redis_server(*options: str) -> Iterator[Server]:
    with tempfile.TemporaryDirectory(prefix="hw-redis-") as folder:
        server = Server(Path(folder))
        server.start(*options)
        try:
            yield server
        finally:
            server.kill()
