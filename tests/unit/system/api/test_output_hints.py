"""Well-known error messages of failed programs get an explanation and a hint."""

import asyncio
import os
import socket

import pytest

from headworks.model.specs import EnvFile, Probe, Ready, UnitSpec
from headworks.system.api.supervision.output_hints import hint, port_of

WEB = UnitSpec(
    "main", "web", "service", ("web",), "/",
    ready=Ready("probe", probe=Probe("tcp", "127.0.0.1:8080")), env_file=(EnvFile("/srv/web.env"),), user="www",
)  # fmt: skip


@pytest.mark.parametrize(
    ("line", "says"),
    [
        ('FATAL:  password authentication failed for user "reports"', "check `/srv/web.env`"),
        ("ERROR 1045 (28000): Access denied for user 'root'@'localhost'", "rejected the unit's username or password"),
        ("OSError: [Errno 28] No space left on device", "`hw health storage`"),
        ("dial tcp 127.0.0.1:5432: connect: connection refused", "a connection was refused"),
        ("Error: getaddrinfo ENOTFOUND db", "a hostname could not be resolved"),
        ("open /etc/shadow: permission denied", "it runs as www"),
        ("ModuleNotFoundError: No module named 'requests'", "the Python package `requests`"),
        ("FileNotFoundError: [Errno 2] No such file or directory: 'a.csv'", "is missing; the working directory is `/`"),
        ("sh: 1: pg_dumpp: not found", "the shell could not find a command"),
        ("/bin/bash: line 1: pg_dumpp: command not found", "the shell could not find a command"),
        ("GET /a: 404: not found", ""),
        ("KeyError: 'site_id'", ""),
        ("TemplateNotFound: index.html", ""),  # codes such as ENOTFOUND, EACCES and EMFILE are words of their own
        ("at FileAccessor.read (SystemFile.java:12)", ""),
        ("NoAuthorError: the book has none", ""),
    ],
)
def test_known_error_messages_get_a_hint(line: str, says: str) -> None:
    result = asyncio.run(hint(["connecting", line], WEB))
    assert says in result if says else result == ""


def test_the_process_that_holds_the_port_is_reported() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        result = asyncio.run(hint([f"listen tcp 127.0.0.1:{port}: bind: address already in use"], WEB))
    assert result.startswith(f"port {port} is in use by process {os.getpid()} ")


@pytest.mark.parametrize(
    ("line", "port"),
    [
        ("Error: listen EADDRINUSE: address already in use :::3000", 3000),
        ('could not bind IPv4 address "127.0.0.1": Address already in use on port 5432', 5432),
        ("OSError: [Errno 98] Address already in use", 8080),  # the port of its readiness check
    ],
)
def test_the_port_is_derived_from_a_bind_error(line: str, port: int) -> None:
    assert port_of([line], WEB) == port
