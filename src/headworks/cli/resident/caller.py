"""Hands the current command to the resident process, if the platform has one for this caller."""

# ruff: noqa: TID251 (needs Linux)
import json
import os
import socket
import sys
from contextlib import suppress

import click

from headworks.cli.context import CliContext
from headworks.cli.resident.messages import FINISHED, PRINTING, READY, Invocation
from headworks.client.query_socket import query_socket
from headworks.errors import Unavailable
from headworks.native import IS_LINUX, connections

START_S = 5.0  # for the process to start and fork
STDERR = 2


def run_in_resident(cli: CliContext) -> None:
    """Exit with the command's status, or return if the caller must run the command itself.

    A unit does, because its resource limits must apply. A remote or restricted caller has no `arguments`.
    """
    if not IS_LINUX or cli.arguments is None or os.environ.get("HEADWORKS_UNIT"):
        return
    if _may_use_own_descriptors(cli.arguments):
        return
    home, response = cli.home, b""
    with suppress(OSError), connections.connect(str(query_socket(home)), START_S) as connection:
        connection.settimeout(START_S)
        if connection.recv(1) != READY:
            return
        request = json.dumps(_invocation(cli, cli.arguments)).encode()
        socket.send_fds(connection, [b" "], [stream.fileno() for stream in (sys.stdin, sys.stdout, sys.stderr)])
        connection.sendall(request + b"\n")
        connection.settimeout(None)
        while len(response.partition(FINISHED)[2]) != 1 and (received := connection.recv(16)):
            response += received
    if status := response.partition(FINISHED)[2]:
        raise click.exceptions.Exit(status[0])
    if response.startswith(PRINTING):
        cli.has_answered = True
        raise Unavailable("cannot print the whole result: the console was stopped", hint="run the command again")


def _may_use_own_descriptors(arguments: list[str]) -> bool:
    """Paths such as `/dev/fd/7` and `/dev/tty` mean something else in another process, and so do links to them."""
    if any(directory in argument for argument in arguments for directory in ("/dev/", "/proc/")):
        return True
    try:
        descriptors = [int(name) for name in os.listdir("/proc/self/fd")]
    except OSError:
        return True
    return any(_is_inherited(descriptor) for descriptor in descriptors if descriptor > STDERR)


def _is_inherited(descriptor: int) -> bool:
    """Python opens its own descriptors as non-inheritable."""
    try:
        return os.get_inheritable(descriptor)
    except OSError:  # the descriptor of the listing
        return False


def _invocation(cli: CliContext, arguments: list[str]) -> Invocation:
    umask = os.umask(0o077)
    os.umask(umask)
    return Invocation(
        arguments=arguments,
        directory=os.getcwd(),
        environment=dict(os.environ),
        encodings=[(stream.encoding, stream.errors) for stream in (sys.stdout, sys.stderr)],
        umask=umask,
        niceness=os.nice(0),
        switched_user=cli.switched_user,
    )
