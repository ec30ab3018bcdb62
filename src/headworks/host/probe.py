"""Runs a single probe against a unit and describes the result.

`http` needs a successful status, and `tcp` an accepted connection. Both count only if the run itself responded
(`port_owners.py`), not another program on its port or another instance that shares its socket (`run_connection.py`).

`sql` and `jmx` query one value through a helper program (`smoke_tests/query.py`).

`exec` needs exit status 0. It runs with the unit's environment, directory and user, and its process group is killed on
timeout. Output goes to a memory file instead of a pipe, so leftover processes cannot block the probe.

Probes are scheduled by `headworks/system/runs/probe_schedule.py`.
"""

import asyncio
import os
import socket
import ssl
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from string import punctuation
from typing import NamedTuple
from urllib.parse import quote, urlsplit

from headworks.errors import Error
from headworks.foundation.client_tls import ClientTls
from headworks.foundation.http_client import (
    LINE_BYTES_MAX,
    header_problem,
    is_chunked,
    is_interim,
    parse_status,
    receive_chunks,
    receive_fields,
    request_head,
)
from headworks.foundation.plaintext import OPT_OUT, crosses_network, hosts_of, split_opt_out
from headworks.host.port_owners import CheckedRun, Processes, foreign_listener
from headworks.host.process_exit import wait_for_exit
from headworks.host.run_connection import Address, connect, connect_to_run
from headworks.host.smoke_tests import query
from headworks.model.specs import Probe
from headworks.model.supervision.proxy import NO_SERVER_ERROR
from headworks.native.accounts import account_named, real_uid
from headworks.native.files import read_at, write_at
from headworks.native.memory import anonymous_file
from headworks.native.programs import ProcessGroup, inherited_environment

EXCERPT_BYTES_MAX = 300  # bytes of output or response body to report
QUERY_ENVIRONMENT = frozenset({"PATH", "HOME", "LANG", "TZ", "JAVA_HOME"})


class ProbeResult(NamedTuple):
    """Whether the probe succeeded, and the details."""

    ok: bool
    detail: str
    is_costly: bool = False  # required a scan of all processes, so probe less often


class ProbeContext(NamedTuple):
    """How to launch exec probes, and which run must respond to the others. Any process may if `checked` is None."""

    env: Mapping[str, str]
    directory: str
    user: str | None = None
    checked: CheckedRun | None = None
    reads_text: bool = False  # include the body of a failed HTTP response in the details
    secrets: tuple[str, ...] = ()  # of the run
    exec_prefix: tuple[str, ...] = ()  # runs an `exec` check in the run's container
    listener_problem: Callable[[int], str] | None = None  # replaces a local `tcp` check in a private network


async def run_probe(probe: Probe, context: ProbeContext) -> ProbeResult:
    """Run the probe once. Never raises, and takes little longer than `probe.timeout_s`."""
    checked, port = context.checked, local_port(probe)
    if probe.kind == "tcp" and port and context.listener_problem is not None:
        problem = await asyncio.to_thread(context.listener_problem, port)
        return ProbeResult(not problem, problem or "the container is listening")
    try:
        if checked is not None and port and port in checked.shared and probe.kind != "jmx":
            return await _probe_run(probe, checked, context)
        async with asyncio.timeout(probe.timeout_s):
            if probe.kind == "exec":
                assert not isinstance(probe.target, str)
                return await _exec(probe.target, context)
            if probe.kind in ("sql", "jmx"):
                result = await _query(probe, context)
            else:
                result = await _probe_unless_foreign(probe, context)
        if checked is None or not port or not result.ok:
            return result
        listener = await asyncio.to_thread(Processes(checked).listener, port)
        if listener.who == "both":
            return await _probe_run(probe, checked, context)
        if listener.who == "unrelated":
            return ProbeResult(False, f"port {port} belongs to {listener.name}, not to this run", is_costly=True)
        return ProbeResult(True, result.detail + (f", via {listener.name}" if listener.name else ""))
    except TimeoutError:
        sender = f" from `{probe.target[0]}`" if probe.kind == "exec" else ""
        return ProbeResult(False, f"no response{sender} within {probe.timeout_s:g} s")
    except (OSError, ValueError, OverflowError, asyncio.LimitOverrunError, asyncio.IncompleteReadError) as error:
        return ProbeResult(False, _describe_error(error))


async def _probe_unless_foreign(probe: Probe, context: ProbeContext) -> ProbeResult:
    """Send no request to the same unit of another platform, such as the original of a restored copy."""
    checked, port = context.checked, local_port(probe)
    connection = await connect(addresses_of(probe))
    if checked is not None and port and probe.kind == "http":
        with ExitStack() as unused:
            unused.enter_context(connection)
            listener = await asyncio.to_thread(foreign_listener, [port], checked.home, [checked])
            if listener is not None and listener.is_namesake:
                return ProbeResult(False, str(listener), is_costly=True)
            unused.pop_all()
    return await _probe_connection(probe, connection, context)


async def _probe_run(probe: Probe, checked: CheckedRun, context: ProbeContext) -> ProbeResult:
    """Probe an address that other instances also serve."""
    connection = await connect_to_run(checked, addresses_of(probe), probe.timeout_s)
    async with asyncio.timeout(probe.timeout_s):
        return await _probe_connection(probe, connection, context)


async def _probe_connection(probe: Probe, connection: socket.socket, context: ProbeContext) -> ProbeResult:
    assert isinstance(probe.target, str)
    if probe.kind == "http":
        return await _http(probe, connection, context)
    connection.close()
    return ProbeResult(True, "connected")


def _describe_error(error: Exception) -> str:
    if isinstance(error, ConnectionRefusedError):
        return "connection refused"
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"cannot verify the certificate: {error.verify_message}; append `#{OPT_OUT}` if you trust the network"
    return (getattr(error, "strerror", None) or str(error) or type(error).__name__).lower()


def address_of(target: str) -> tuple[str, int]:
    """Parse `8080`, `host:8080`, `tcp://host:8080` or `[::1]:8080` into host and port."""
    host, _, port = target.rpartition("://")[2].rpartition("@")[2].rpartition(":")
    return host.strip("[]") or "127.0.0.1", int(port)


def addresses_of(probe: Probe) -> list[Address]:
    """The address for an http or tcp probe. A port without an address, or `localhost`, means both loopback addresses,
    because many servers listen on one of them only.
    """
    assert isinstance(probe.target, str)
    if probe.kind == "tcp":
        host, port = address_of(probe.target)
        is_named = bool(probe.target.rpartition("://")[2].rpartition(":")[0])
    else:
        parts = urlsplit(probe.target)
        host, port = parts.hostname or "", parts.port or (443 if parts.scheme == "https" else 80)
        is_named = True
    return [(host, port)] if is_named and host != "localhost" else [("127.0.0.1", port), ("::1", port)]


def local_port(probe: Probe) -> int:
    """The local port that a probe connects to; 0 for another machine, or without a port."""
    if not isinstance(probe.target, str) or probe.kind == "sql":
        return 0
    try:
        host, port = address_of(probe.address) if probe.kind == "jmx" else addresses_of(probe)[0]
    except ValueError:  # a variable made it invalid; the probe itself reports that
        return 0
    return port if host == "::1" or host.startswith("127.") else 0


def tls_context(probe: Probe, secrets: Sequence[str]) -> ssl.SSLContext:
    """Verify the server only if a secret would cross the network. A unit's certificate rarely names its address."""
    url, is_insecure = split_opt_out(str(probe.target))
    sends_secret = any(
        name.lower() == "authorization" or any(secret in value for secret in secrets)
        for name, value in probe.headers.items()
    )
    if sends_secret and not is_insecure and crosses_network(hosts_of(url)):
        return ClientTls().context(url)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


async def _http(probe: Probe, connection: socket.socket, context: ProbeContext) -> ProbeResult:
    """Send a GET and read the status line, plus the body of a failed response if the context asks for it."""
    status, parts = probe.status, urlsplit(str(probe.target))
    tls = tls_context(probe, context.secrets) if parts.scheme == "https" else None
    try:
        name = parts.hostname if tls else None
        reader, writer = await asyncio.open_connection(
            sock=connection, ssl=tls, server_hostname=name, limit=LINE_BYTES_MAX
        )
    except BaseException:
        connection.close()
        raise
    try:
        path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        fields = _request_headers(probe, parts.netloc.rpartition("@")[2])
        writer.write(request_head("GET", quote(path, safe=punctuation), fields))
        while (code := parse_status(await reader.readuntil(b"\n"))) and is_interim(code) and code != status:
            await receive_fields(reader)
        if code is None:
            return ProbeResult(False, "invalid HTTP response")
        ok = code == status if status else 200 <= code < (500 if status == NO_SERVER_ERROR else 400)
        text = await _text(reader) if context.reads_text and not ok else ""
    finally:
        writer.close()
    return ProbeResult(ok, (f"HTTP {code}" if ok or not status else f"HTTP {code} instead of {status}") + text)


def _request_headers(probe: Probe, host: str) -> dict[str, str]:
    """Merge the probe's headers over the defaults. Raises ValueError if a variable has made one invalid."""
    headers = {"Host": host, "User-Agent": "headworks", "Connection": "close"}
    for name, value in probe.headers.items():
        if problem := header_problem(name, value):
            raise ValueError(problem)
        headers[name.title()] = value.strip()
    return headers


async def _text(reader: asyncio.StreamReader) -> str:
    """The start of the response body, formatted as a suffix for the details."""
    received = b""
    with suppress(EOFError, ValueError):  # a truncated body does not invalidate the status
        chunks = receive_chunks(reader, EXCERPT_BYTES_MAX) if is_chunked(await receive_fields(reader)) else None
        while len(received) < EXCERPT_BYTES_MAX and (
            chunk := await (anext(chunks, b"") if chunks else reader.read(EXCERPT_BYTES_MAX))
        ):
            received += chunk
    text = " ".join(received[:EXCERPT_BYTES_MAX].decode("utf-8", "replace").split())
    return f": {text}" if text else ""


async def _query(probe: Probe, context: ProbeContext) -> ProbeResult:
    """Query one value. The environment is filtered, so the unit's Python or Java settings do not affect the helper."""
    env = {name: text for name, text in context.env.items() if name in QUERY_ENVIRONMENT or name.startswith("PG")}
    env |= inherited_environment()
    try:
        argv, request = query.command(probe, context.env, context.user or "")
    except Error as error:
        return ProbeResult(False, f"{error.message} ({error.hint})")
    user = None if probe.kind == "sql" else context.user  # the SQL helper switches user itself
    result = await _exec(argv, context._replace(env=env, user=user, exec_prefix=()), request)
    output = result.detail.removeprefix(f"`{argv[0]}` ").removeprefix(f"exited with status {0 if result.ok else 1}")
    output = output.removeprefix(": ")
    return ProbeResult(*query.verdict(output, probe.expect)) if result.ok else ProbeResult(False, output)


async def _exec(argv: Sequence[str], context: ProbeContext, data: bytes = b"") -> ProbeResult:
    output = anonymous_file("probe")
    stdin = anonymous_file("asked")
    write_at(stdin, data, 0)
    os.lseek(stdin, 0, os.SEEK_SET)
    try:
        try:
            group = ProcessGroup(
                [*_as_user(context.user), *context.exec_prefix, *argv],
                env=dict(context.env),
                cwd=context.directory,
                stdin=stdin,
                stdout=output,
                stderr=output,
            )
        except OSError as error:
            return ProbeResult(False, f"cannot run `{argv[0]}`: {_describe_error(error)}")
        try:
            await wait_for_exit(group.process.pid)
        finally:
            group.kill()  # includes leftover children
            code = group.process.wait()
            group.close()
        size = os.fstat(output).st_size
        tail = read_at(output, EXCERPT_BYTES_MAX, max(0, size - EXCERPT_BYTES_MAX)).decode("utf-8", "replace").strip()
    finally:
        os.close(output)
        os.close(stdin)
    detail = f"exited with status {code}" + (f": {tail}" if tail else "")
    return ProbeResult(code == 0, detail if code == 0 else f"`{argv[0]}` {detail}")


def _as_user(user: str | None) -> list[str]:
    if user is None or account_named(user).pw_uid == real_uid():
        return []
    return ["setpriv", f"--reuid={user}", f"--regid={account_named(user).pw_gid}", "--init-groups", "--"]
