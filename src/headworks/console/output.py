"""Output of units for browsers: parts of it for the page, all of it for a download.

It is read from the files, as `hw logs` does: a search through gigabytes costs the platform nothing, and works while the
system process is away.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator
from datetime import datetime
from typing import Any
from zoneinfo import ZoneInfo

from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from headworks.client import Client
from headworks.console.secret_filter import SecretFilter
from headworks.errors import Refused
from headworks.http_server import json_response
from headworks.names import short

CHUNK_BYTES = 256 * 1024
TEXTS = ("find", "stream", "level")
NUMBERS = ("before", "after", "since", "limit")


async def part(client: Client, secrets: SecretFilter, http: Request, name: str) -> Response:
    """As `GET /v1/logs/{name}` of the platform's API."""
    redact = await secrets.refresh()
    return json_response(await asyncio.to_thread(client.log_part, name, redact=redact, **_query(http)))


async def search(client: Client, secrets: SecretFilter, http: Request) -> Response:
    """As `GET /v1/search` of the platform's API."""
    redact = await secrets.refresh()
    word, cursor = (http.query_params.get(name, "") for name in ("filter", "cursor"))
    query = {name: value for name, value in _query(http).items() if name in (*TEXTS, "limit")}

    def search_logs() -> dict[str, Any]:
        names = [name for name in client.at_once().names() if word.lower() in short(name).lower()]
        return client.search_logs(names, cursor=cursor, redact=redact, **query)

    return json_response(await asyncio.to_thread(search_logs))


async def download(client: Client, secrets: SecretFilter, http: Request, zone: str) -> Response:
    """All lines that fit, as the program wrote them, but for secrets. `times=1`: after their times in `zone`."""
    name, query = http.path_params["name"], _query(http)
    await asyncio.to_thread(client.log_part, name, limit=1)  # raises what is wrong before the answer begins
    file = re.sub(r"[^\w.-]", "-", short(name))
    headers = {"content-disposition": f'attachment; filename="{file}.log"'}
    redact = await secrets.refresh()
    wanted = {key: value for key, value in query.items() if key in TEXTS}
    if http.query_params.get("times") == "1":
        lines = _with_times(client.timed_log_lines(name, redact=redact, **wanted), ZoneInfo(zone))
    else:
        lines = client.log_lines(name, redact=redact, **wanted)
    return StreamingResponse(_chunks(lines), media_type="text/plain; charset=utf-8", headers=headers)


def _with_times(lines: Iterator[tuple[float, bytes]], zone: ZoneInfo) -> Iterator[bytes]:
    for at, data in lines:
        yield datetime.fromtimestamp(at, zone).isoformat(timespec="milliseconds").encode() + b" " + data


def _chunks(lines: Iterator[bytes]) -> Iterator[bytes]:
    chunk = bytearray()
    for line in lines:
        chunk += line + b"\n"
        if len(chunk) >= CHUNK_BYTES:
            yield bytes(chunk)
            chunk.clear()
    yield bytes(chunk)


def _query(http: Request) -> dict[str, Any]:
    given = http.query_params
    query: dict[str, Any] = {name: given[name] for name in TEXTS if given.get(name)}
    for name in NUMBERS:
        if name in given:
            try:
                query[name] = float(given[name]) if name == "since" else int(given[name])
            except ValueError:
                raise Refused(f"cannot use {name}={given[name][:100]!r}: it must be a number") from None
    return query
