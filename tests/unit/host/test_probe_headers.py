"""HTTP checks send the configured headers, and by default those of the reverse proxy."""

import asyncio

import msgspec
import pytest

from headworks.config.reading.diagnostics import ConfigError
from headworks.config.run_environment import RunFacts, expand_unit
from headworks.host.probe import ProbeContext, run_probe
from support.config import loaded_from


def check(home, settings):
    """Run the readiness check of a service against a real server; return its result and the request's lines."""
    spec = loaded_from(home, f"version: 2\nplatform: p\nservices:\n  web: {{command: [date], {settings}}}\n").spec
    probe = expand_unit(spec.units["main/web"], RunFacts(str(home), "main/web#1", 0.0)).ready.probe
    lines = []

    async def serve(reader, writer):
        while line := (await reader.readline()).strip():
            lines.append(line.decode())
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        writer.close()

    async def run():
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/"
            return await run_probe(msgspec.structs.replace(probe, target=url, timeout_s=60.0), ProbeContext({}, "/"))

    return asyncio.run(run()), lines


@pytest.mark.parametrize(("port", "sent"), [(8000, True), (800, False), (9000, False)])
def test_a_check_of_the_published_port_sends_the_proxy_headers(tmp_path, port, sent):
    _, lines = check(tmp_path, f"publish: {{port: {port}, name: shop.test}}, ready: {{http: 'http://127.0.0.1:8000/'}}")
    assert ("Host: shop.test" in lines, "X-Forwarded-Proto: https" in lines) == (sent, sent)


def test_a_configured_header_replaces_the_default_in_any_case(tmp_path):
    ready = "ready: {http: 'http://127.0.0.1:8000/', headers: {host: '${unit}.test'}}"
    _, lines = check(tmp_path, f"publish: {{port: 8000, name: shop.test}}, {ready}")
    assert [line for line in lines if line.lower().startswith("host")] == ["Host: web.test"]


def test_a_secret_is_sent_but_cannot_add_a_header(tmp_path):
    secret = tmp_path / "secrets/token"
    secret.parent.mkdir(mode=0o700)
    secret.touch(mode=0o600)
    ready = "ready: {http: 'http://127.0.0.1:8000/', headers: {Authorization: 'Bearer ${secret:token}'}}"
    secret.write_text("s3cret\n")
    assert "Authorization: Bearer s3cret" in check(tmp_path, ready)[1]
    secret.write_text("s3cret\nAdmin: yes\n")
    result, lines = check(tmp_path, ready)
    assert not result.ok and "line break" in result.detail and "s3cret" not in result.detail
    assert lines == []


@pytest.mark.parametrize(
    ("ready", "message"),
    [
        ("http: 'http://127.0.0.1:1/', headers: {'X Y': a}", "not a valid header name"),
        ("http: 'http://127.0.0.1:1/', headers: {X: \"a\\nb\"}", "line break"),
        ("tcp: 1, headers: {X: a}", "has no effect"),
    ],
)
def test_invalid_headers_are_rejected(tmp_path, ready, message):
    with pytest.raises(ConfigError) as caught:
        check(tmp_path, f"ready: {{{ready}}}")
    assert message in caught.value.errors[0].message
