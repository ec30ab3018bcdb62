"""The broker's address, chosen once per home and stored in `<home>/runtime/broker/broker.json`.

Clients have it in their settings, so it must survive restarts. The initial port is derived from the home's path and
lies below the ephemeral range; if it is in use, the next free one is chosen. Later starts require the stored port. A
configured address overrides it for as long as it is configured.

The file also holds the cluster id, and programs that store their own offsets reread everything if that changes. The
broker therefore keeps a backup in its own directory, which is used if the file is corrupt or missing.
"""

import errno
import json
import os
import socket
import uuid
import zlib
from contextlib import AbstractContextManager
from pathlib import Path

from msgspec import Struct
from msgspec.structs import asdict

from headworks.errors import Corrupt, Unavailable
from headworks.foundation.addresses import join_host_port
from headworks.foundation.file_locks import locked_directory
from headworks.foundation.files import replace
from headworks.home import Layout
from headworks.native import tcp
from headworks.native.files import read_file

SCHEMA = "hw.broker/1"
LOOPBACK_HOST = "127.0.0.1"
PORT_FIRST, PORTS = 20_000, 12_000
BACKLOG = 1024
HINT = "set a fixed address with `engines: {streams: 'embedded://HOST:PORT'}`"


class Address(Struct, frozen=True):
    """The broker's address and cluster id.

    `own_port` is the automatically chosen port, used unless another is configured. It is 0 until one is chosen.
    """

    host: str
    port: int
    cluster: str
    own_port: int

    def __str__(self) -> str:
        return join_host_port(self.host, self.port)


def path_of(home: Path) -> Path:
    """The path of the address file."""
    return home / Layout.BROKER_ADDRESS


def copy_of(home: Path) -> Path:
    """The path of the address file's backup."""
    return home / Layout.BROKER_ADDRESS_COPY


def damaged_of(home: Path) -> Path:
    """The path to which `secure` moves a corrupt address file."""
    return path_of(home).with_suffix(".damaged")


def read(home: Path) -> Address | None:
    """The stored address of this home's broker, or None if it never had one."""
    try:
        return _read(path_of(home)) or _read_copy(home)
    except Corrupt:
        if copy := _read_copy(home):
            return copy
        raise


def _read(path: Path) -> Address | None:
    try:
        data = json.loads(read_file(path))
        port = int(data["port"])
        return Address(str(data["host"]), port, str(data["cluster"]), int(data.get("own_port", port)))
    except FileNotFoundError:
        return None
    except (ValueError, KeyError, TypeError) as error:
        hint = "restore the file from a backup; otherwise, programs that store their own offsets read all records again"
        raise Corrupt(f"cannot read the address in {path}: {error}", hint=hint) from error


def _read_copy(home: Path) -> Address | None:
    try:
        return _read(copy_of(home))
    except Corrupt:
        return None


def secure(home: Path, address: Address) -> str:
    """Restore a missing or corrupt address file or backup, and describe any corruption. Called by the broker."""
    path, problem = path_of(home), ""
    with directory_lock(home):
        try:
            stored = _read(path)
        except Corrupt as error:
            path.replace(damaged_of(home))
            stored, problem = (
                None,
                f"{error.message}; restored it from its copy and kept the corrupt file as {damaged_of(home)}",
            )
        if stored is None:
            _write(path, address)
        if _read_copy(home) != address:
            _write(copy_of(home), address)
    return problem


def bootstrap_of(home: str, engine: str) -> str:
    """The bootstrap servers for `engines: {streams: engine}`. Chooses an embedded broker's address on first use."""
    scheme, _, hosts = engine.partition("://")
    if scheme == "kafka":
        return hosts.partition("?")[0]  # the query holds connection settings
    host, _, port = hosts.rpartition(":")
    return str(choose(Path(home), host.strip("[]"), int(port or 0)))


def listen(home: Path, host: str | None = None, port: int = 0) -> tuple[socket.socket, Address]:
    """Listen on the home's address. `host` and `port` change it permanently."""
    stored = read(home)
    host = host or (stored.host if stored else LOOPBACK_HOST)
    desired_port = port or (stored.port if stored else 0)
    listener = bind(host, desired_port) if desired_port else _bind_any(host, home)
    bound_port = listener.getsockname()[1]
    address = Address(host, bound_port, _cluster(stored), stored.own_port if stored and not port else bound_port)
    _save_if_changed(home, stored, address)
    return listener, address


def choose(home: Path, host: str = "", port: int = 0) -> Address:
    """Choose and store the broker's address: the given one, or else the home's own."""
    stored = read(home)
    if stored is not None and stored == _choose_address(home, stored, host, port):
        return stored
    with directory_lock(home):  # several threads race here at a home's first start
        stored = read(home)
        address = _choose_address(home, stored, host, port)
        _save_if_changed(home, stored, address)
        return address


def _choose_address(home: Path, stored: Address | None, host: str, port: int) -> Address:
    own_port = stored.own_port if stored else 0
    if not port and not own_port:
        listener = _bind_any(LOOPBACK_HOST, home)
        own_port = listener.getsockname()[1]
        listener.close()
    return Address(host if port else LOOPBACK_HOST, port or own_port, _cluster(stored), own_port)


def directory_lock(home: Path) -> AbstractContextManager[None]:
    """Lock the broker's directory, in which both the system process and the broker replace files."""
    directory = path_of(home).parent
    directory.mkdir(parents=True, exist_ok=True)
    return locked_directory(directory)


def _cluster(stored: Address | None) -> str:
    return stored.cluster if stored else uuid.uuid4().hex[:22]


def _save_if_changed(home: Path, stored: Address | None, address: Address) -> None:
    if address != stored:
        _write(path_of(home), address)


def _write(path: Path, address: Address) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    replace(path, json.dumps({"schema": SCHEMA, **asdict(address)}).encode(), durable=True)


def bind(host: str, port: int, hint: str = HINT) -> socket.socket:
    """Create a listening socket, or raise `Unavailable`."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    listener = socket.socket(family, socket.SOCK_STREAM)
    try:
        tcp.reuse_address(listener)
        listener.bind((host, port))
        listener.listen(BACKLOG)
    except OSError as error:
        listener.close()
        is_reserved = isinstance(error, PermissionError) and port >= PORT_FIRST  # on Windows, for example by Hyper-V
        raise Unavailable(
            f"cannot listen on {host}:{port}: {error.strerror}",
            hint=f"another program is using the port; {hint}",
            code="port_taken" if error.errno == errno.EADDRINUSE or is_reserved else "unavailable",
        ) from error
    return listener


def first_port(home: Path) -> int:
    """The port that a home tries first."""
    return PORT_FIRST + zlib.crc32(os.fsencode(home.resolve())) % PORTS


def free_port(home: Path) -> int:
    """A second free port for this home, far from that of its broker."""
    with _bind_any(LOOPBACK_HOST, home, PORTS // 2) as listener:
        return int(listener.getsockname()[1])


def _bind_any(host: str, home: Path, skipped: int = 0) -> socket.socket:
    start = first_port(home) - PORT_FIRST + skipped
    for attempt in range(PORTS):
        try:
            return bind(host, PORT_FIRST + (start + attempt) % PORTS)
        except Unavailable as error:
            if error.code != "port_taken":
                raise
    raise Unavailable(f"cannot find a free port on {host}")
