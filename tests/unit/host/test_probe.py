"""The descriptions of probe results that `hw why` prints."""

import asyncio

import pytest

from headworks.host.probe import ProbeContext, ProbeResult, run_probe
from headworks.model.specs import Probe

AROUND = ProbeContext({"PATH": "/usr/bin:/bin"}, "/")


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("true",), ProbeResult(True, "exited with status 0")),
        (("crul", "-f"), ProbeResult(False, "cannot run `crul`: no such file or directory")),
        (("sh", "-c", "echo no luck; exit 3"), ProbeResult(False, "`sh` exited with status 3: no luck")),
    ],
)
def test_a_probe_result_names_the_probe_program(words: tuple[str, ...], said: ProbeResult) -> None:
    assert asyncio.run(run_probe(Probe("exec", words, timeout_s=60.0), AROUND)) == said


def test_a_probe_timeout_names_the_program() -> None:
    answer = asyncio.run(run_probe(Probe("exec", ("sleep", "1000"), timeout_s=0.05), AROUND))
    assert answer == ProbeResult(False, "no response from `sleep` within 0.05 s")


@pytest.mark.parametrize("target", ["99999", "http://127.0.0.1:99999/", "http://a..b/", "web:port"])
def test_an_invalid_expanded_address_fails_the_probe(target: str) -> None:
    kind = "http" if "://" in target else "tcp"
    assert not asyncio.run(run_probe(Probe(kind, target, timeout_s=60.0), AROUND)).ok


def _probed(answer: bytes, url: str = "http://{}/") -> tuple[ProbeResult, bytes]:
    """The probe result for a server with this response, and the request that it received."""
    requests = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        requests.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(answer)
        writer.close()

    async def ask() -> ProbeResult:
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            target = url.format(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
            return await run_probe(Probe("http", target, timeout_s=60.0), AROUND._replace(reads_text=True))

    return asyncio.run(ask()), requests[0]


@pytest.mark.parametrize("links", [1, 1000])
def test_the_response_after_early_hints_is_used(links: int) -> None:
    hints = b"HTTP/1.1 103 Early Hints\r\nLink: %s\r\n\r\n" % (b"</a.css>, " * links)
    assert _probed(hints * 2 + b"HTTP/1.1 200 OK\r\n\r\n")[0] == ProbeResult(True, "HTTP 200")
    assert not _probed(hints)[0].ok


def test_a_url_becomes_a_valid_request() -> None:
    _, request = _probed(b"HTTP/1.1 200 OK\r\n\r\n", "http://ann:secret@{}/größe/a%20b?q=SELECT 1&x[]=+")
    assert request.startswith(b"GET /gr%C3%B6%C3%9Fe/a%20b?q=SELECT%201&x[]=+ HTTP/1.1\r\nHost: 127.0.0.1:")
    assert b"secret" not in request


def test_an_error_response_body_is_dechunked() -> None:
    answer = b"HTTP/1.1 503 No\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nno \r\n8\r\ndatabase\r\n0\r\n\r\n"
    assert _probed(answer)[0] == ProbeResult(False, "HTTP 503: no database")
