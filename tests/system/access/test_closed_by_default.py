"""Another user of the machine can neither read nor change anything of the README's platform, or of an example.

The platforms run as root, whose home must stay searchable for units with `user:`. Only the sockets of their own
processes are probed. Addresses in the files are replaced with free ports on loopback.
"""

import os
import re
import shutil
import socket
import stat
import struct
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from fnmatch import fnmatch
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import psutil
import pytest
import yaml

from headworks.errors import Denied
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.log.record_batch import Record
from support.cli import Site
from support.docs import ROOT
from support.modbus import modbus_server
from support.other_users import NOBODY, as_nobody
from support.ports import free_port
from support.processes import with_environment
from support.recipes import service_site
from support.shipped_recipes import service_of
from support.waiting import wait_for

pytestmark = pytest.mark.skipif(os.getuid() != 0, reason="needs root: becoming another user")

STRANGER = 54321  # replaces `nobody` if a provisioned service runs as that user
RESPONSE_S = 3.0  # a server may ignore another protocol
READABLE = (
    "home/runtime/*pid",  # what `ps` shows too
    "home/runtime/boot/process_*",
    "home/runtime/boot/platform_start",  # two counters
    "home/runtime/boot/seq",
    "home/runtime/unit-users",
    "home/runtime/python/*",  # programs, which units of other users must be able to run
    "home/runtime/packages/*",
    "home/runtime/recipes/*",
    "home/modules/*/version/*",
    "home/label",  # which the example `chain` compiles
    "site/*__pycache__/*",
)


class Example(NamedTuple):
    """`own_servers` are the units that stand in for devices, or are the example's own web application."""

    ports: tuple[int, ...] = ()
    own_servers: tuple[str, ...] = ()
    apps: tuple[str, ...] = ()


EXAMPLES = {
    "chain": Example(),
    "depot": Example(),
    "monitoring": Example((9464,)),
    "opcua": Example((14840,), ("simulator",)),
    "pipeline": Example((15503,), ("devices",)),
    "recorder": Example(),
    "shop": Example((18490,), ("api",), ("1.0",)),
    "station": Example((15502,), ("plc",)),
    "webstack": Example(),
}
NOT_RUNNABLE = {"patroni", "reference"}  # one needs three nodes, and the other only lists every key


def http_request(method: str, path: str) -> bytes:
    headers = "Host: localhost:1\r\nX-Forwarded-User: ops\r\nContent-Type: application/json\r\nContent-Length: 2"
    return f"{method} {path} HTTP/1.1\r\n{headers}\r\n\r\n{{}}".encode()


def is_success(response: bytes) -> bool:
    return re.match(rb"HTTP/1\.. 2", response) is not None


def has_content(response: bytes) -> bool:
    """A health check may succeed without a body."""
    return is_success(response) and b"content-length: 0\r" not in response.lower()


def sized(body: bytes, *, includes_size: bool = False) -> bytes:
    return struct.pack(">i", len(body) + 4 * includes_size) + body


HTTP_PATHS = ("/metrics", "/subjects", "/status", "/v1/units", "/v1/self", "/api/v1/units", "/api/v1/labels", "/files/")
PROBES: dict[str, tuple[bytes, Callable[[bytes], bool]]] = {
    **{f"GET {path}": (http_request("GET", path), has_content) for path in HTTP_PATHS},
    "POST /in": (http_request("POST", "/in"), is_success),
    "Kafka": (
        sized(struct.pack(">hh4shi", 3, 4, b"corr", -1, -1) + b"\0"),  # Metadata for all topics
        lambda response: response[4:8] == b"corr" and b"__consumer_offsets" in response,
    ),
    "PostgreSQL": (
        sized(b"\0\3\0\0user\0postgres\0\0", includes_size=True),
        lambda response: response.startswith(b"R\0\0\0\x08\0\0\0\0"),
    ),
    "Redis": (b"DBSIZE\r\n", lambda response: response.startswith(b":")),
    "MQTT": (b"\x10\x0d\0\4MQTT\4\2\0\x3c\0\1x", lambda response: response == b"\x20\2\0\0"),
}


class Listener(NamedTuple):
    """`address` is a host and port, or the path of a Unix socket."""

    process: str
    family: int
    kind: int
    address: Any


def listeners(here: Site, own_servers: tuple[str, ...]) -> list[Listener]:
    """Workers leave the process tree, but keep the platform's environment."""
    boot = psutil.Process(here.pid("boot"))
    sockets, exempt = {}, set()
    for process in {boot, *boot.children(recursive=True), *with_environment("HEADWORKS_HOME", str(here.home))}:
        with suppress(psutil.Error):
            unit, command = process.environ().get("HEADWORKS_UNIT"), " ".join(process.cmdline())
            for entry in process.net_connections("all"):
                if entry.laddr and not entry.raddr:
                    address = entry.laddr if entry.family == socket.AF_UNIX else tuple(entry.laddr)
                    sockets[address] = Listener(unit or command[-60:], entry.family, entry.type, address)
                    if unit in own_servers:
                        exempt.add(address)
    return [listener for address, listener in sockets.items() if address not in exempt]


def is_served(listener: Listener, probe: str) -> bool:
    request, is_open = PROBES[probe]
    with socket.socket(listener.family, listener.kind) as client, suppress(OSError):
        client.settimeout(RESPONSE_S)
        client.connect(re.sub("^@", "\0", listener.address) if listener.family == socket.AF_UNIX else listener.address)
        if listener.kind == socket.SOCK_DGRAM:
            return True
        client.sendall(request)
        return is_open(client.recv(1 << 16))
    return False


def open_sockets(found: list[Listener]) -> list[str]:
    attempts = [(listener, probe) for listener in found for probe in PROBES]
    with ThreadPoolExecutor(64) as pool:
        served = list(pool.map(lambda attempt: is_served(*attempt), attempts))
    return [
        f"{listener.process} at {listener.address}: {probe}"
        for (listener, probe), is_open in zip(attempts, served, strict=True)
        if is_open
    ]


def open_files(paths: list[Path]) -> list[str]:
    """The files with content that this user can read, and the files and directories that it can write."""
    exposed = []
    for path in paths:
        with suppress(OSError):
            status = path.lstat()
            is_file = stat.S_ISREG(status.st_mode)
            if ((is_file and status.st_size) or stat.S_ISFIFO(status.st_mode)) and os.access(path, os.R_OK):
                exposed.append(f"read {path}")
            if (is_file or stat.S_ISDIR(status.st_mode) or stat.S_ISFIFO(status.st_mode)) and os.access(path, os.W_OK):
                exposed.append(f"write {path}")
    return exposed


def can_produce(address: str) -> bool:
    with EmbeddedClient(address, 30.0) as client, suppress(Denied):
        client.producer().append("readings", [Record(None, b'{"level": 0}')])
        return True
    return False


def assert_closed(here: Site, inputs: set[Path], own_servers: tuple[str, ...] = ()) -> None:
    units = psutil.Process(here.pid("boot")).children(recursive=True)
    uid = STRANGER if any(process.uids().real == NOBODY for process in units) else NOBODY
    sockets = listeners(here, own_servers)
    assert open_sockets(sockets), "the probes find nothing even for the platform's user"
    paths = list({here.home, *here.home.rglob("*"), *here.folder.rglob("*")} - inputs)
    exposed = as_nobody(lambda: open_sockets(sockets) + open_files(paths), uid)
    exposed = [entry for entry in exposed if not any(fnmatch(entry, f"read {here.root}/{name}") for name in READABLE)]
    assert not exposed, "\n".join(exposed[:50])


def start(here: Site) -> set[Path]:
    """Start the platform and its console, and return the user's own files."""
    inputs = set(here.folder.rglob("*"))
    here.hw("up", str(here.folder), "--wait").good()
    here.hw("console").good()
    return inputs


def test_the_platform_of_the_readme_is_closed() -> None:
    text = (ROOT / "README.md").read_text().partition("```yaml file=platform.yaml\n")[2].partition("```")[0]
    port = free_port()
    text, hosts = re.subn(r"=10\.0\.0\.(\d+)", rf"=127.0.0.1:{port}/\1", text)
    assert hosts
    with modbus_server(port), service_site() as here:
        (here.folder / "platform.yaml").write_text(re.sub(r"smtp://[^?\s]+", f"smtp://127.0.0.1:{free_port()}", text))
        (here.folder / "forecast.py").touch()
        inputs = start(here)
        wait_for(lambda: here.hw("topic", "tail", "readings").out, "a reading")
        assert_closed(here, inputs)
        assert as_nobody(partial(can_produce, here.hw("status", "--json").json["bootstrap"])) is False


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted({path.name for path in (ROOT / "examples").iterdir()} - NOT_RUNNABLE))
def test_the_example_is_closed(name: str) -> None:
    example = EXAMPLES[name]
    with service_site() as here:
        shutil.copytree(ROOT / "examples" / name, here.folder, dirs_exist_ok=True)
        ports = {str(port): str(free_port()) for port in example.ports}
        for path in here.folder.rglob("*.yaml"):
            path.write_text(re.sub(r"\b\d+\b", lambda number: ports.get(number[0], number[0]), path.read_text()))
        config = yaml.safe_load((file := here.folder / "platform.yaml").read_text())
        if provisioned := [service for service in config.get("services", {}).values() if "use" in service]:
            for service in provisioned:
                service.update(service_of(service["use"]))
            file.write_text(yaml.safe_dump(config))
        inputs = start(here)
        for app in example.apps:
            here.hw("deploy", str(here.folder / app)).good()
        assert_closed(here, inputs, example.own_servers)
