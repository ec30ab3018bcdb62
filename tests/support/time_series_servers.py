"""InfluxDB 1 and VictoriaMetrics from Debian, on loopback and without usage reports."""

import json
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlencode

from support.debian_programs import unpacked
from support.ports import free_port
from support.waiting import TIMEOUT_S, wait_for

# Debian's build has the first key, and InfluxData's the second.
INFLUXDB_CONFIGURATION = """reporting-enabled = false
reporting-disabled = true
bind-address = "127.0.0.1:{backup_port}"
[meta]
dir = "{directory}/meta"
[data]
dir = "{directory}/data"
wal-dir = "{directory}/wal"
[monitor]
store-enabled = false
[http]
bind-address = "127.0.0.1:{port}"
"""


class Server(NamedTuple):
    port: int

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def post(self, path: str, parameters: dict[str, str] | None = None) -> str:
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT_S)) as connection:
            connection.request("POST", f"{path}?{urlencode(parameters or {})}")
            response = connection.getresponse()
            text = response.read().decode()
        assert response.status < 300, text
        return text


class InfluxDb(Server):
    def query(self, text: str, database: str = "") -> list[dict[str, Any]]:
        """The rows without their nulls. `time` is in nanoseconds."""
        (result,) = json.loads(self.post("/query", {"q": text, "db": database, "epoch": "ns"}))["results"]
        assert "error" not in result, result
        return [
            {name: value for name, value in zip(series["columns"], row, strict=True) if value is not None}
            for series in result.get("series", ())
            for row in series.get("values", ())
        ]


class VictoriaMetrics(Server):
    def export(self, selector: str) -> list[dict[str, Any]]:
        """The series, each with `metric`, `values` and `timestamps`. New ones appear with a delay."""
        self.post("/internal/force_flush")
        return [json.loads(line) for line in self.post("/api/v1/export", {"match[]": selector}).splitlines()]


def fetch() -> tuple[Path, Path]:
    """The two programs."""
    return unpacked("influxdb") / "usr/bin/influxd", unpacked("victoria-metrics") / "usr/bin/victoria-metrics"


@contextmanager
def influxdb(directory: Path) -> Iterator[InfluxDb]:
    server, configuration = InfluxDb(free_port()), directory / "influxdb.conf"
    configuration.write_text(
        INFLUXDB_CONFIGURATION.format(directory=directory, port=server.port, backup_port=free_port())
    )
    with _running([str(fetch()[0]), "run", "-config", str(configuration)], directory):
        wait_for(lambda: server.query("show databases") == [])
        yield server


@contextmanager
def victoria_metrics(directory: Path) -> Iterator[VictoriaMetrics]:
    server = VictoriaMetrics(free_port())
    options = [f"-httpListenAddr=127.0.0.1:{server.port}", f"-storageDataPath={directory}/data", "-retentionPeriod=50y"]
    with _running([str(fetch()[1]), *options], directory):
        wait_for(lambda: server.post("/health"))
        yield server


@contextmanager
def _running(command: Sequence[str], directory: Path) -> Iterator[None]:
    with (directory / "server.log").open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            yield
        finally:
            process.kill()
