"""Resolves the broker of a platform, with everything that a client needs to connect.

    broker_endpoint(home, "embedded")                              # "127.0.0.1:20417"
    broker_endpoint(home, platform.engines["streams"])             # a ClusterConnection, for `kafka://…`

Passwords are read for each new connection, so a rotation takes effect at the next one. They are passed only to clients
and to the environment of units.

Read next: `streams/kafka/connection.py`.
"""

import os

import msgspec

from headworks.config.secrets import private_problem, read_password, secret_path
from headworks.errors import Refused
from headworks.streams.address import bootstrap_of
from headworks.streams.kafka.connection import SCHEME, SECRET, ClusterConnection


def broker_endpoint(home: str | os.PathLike[str], engine: str) -> str | ClusterConnection:
    """The endpoint for `engine`, the applied `engines: {streams: …}`. Raises Refused if a password is unreadable."""
    return connection_of(home, engine) or bootstrap_of(os.fspath(home), engine)


def connection_of(home: str | os.PathLike[str], engine: str) -> ClusterConnection | None:
    """The connection to an external cluster; None with the embedded broker."""
    if not engine.startswith(SCHEME):
        return None
    connection = ClusterConnection.from_url(engine)
    secrets = {name: _read(home, text) for name in SECRET if (text := getattr(connection, name))}
    return msgspec.structs.replace(connection, **secrets) if secrets else connection


def files_of(home: str | os.PathLike[str], engine: str) -> list[str]:
    """The secret and certificate files that the connection depends on."""
    if not engine.startswith(SCHEME):
        return []
    connection = ClusterConnection.from_url(engine)
    secrets = [str(secret_path(home, text)) for name in SECRET if (text := getattr(connection, name))]
    return [*secrets, *filter(None, (connection.ca, connection.certificate, connection.key))]


def _read(home: str | os.PathLike[str], text: str) -> str:
    path = secret_path(home, text)
    if problem := private_problem(path):
        hint = f"chmod 600 {path}" if problem.startswith("other") else "store the Kafka password in that file"
        raise Refused(f"cannot connect to the Kafka cluster: {problem.removeprefix('cannot ')}", hint=hint)
    return read_password(path, f"file {path}") or ""
