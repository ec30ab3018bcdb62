"""Serves unit output to browsers, in pages or as a download.

Like `hw logs`, it reads the files directly, so searching gigabytes does not load the system process, and works while
that is down.
"""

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
from headworks.foundation.http_server import json_response
from headworks.model.supervision.unit_list import search_units
from headworks.names import short

CHUNK_BYTES = 256 * 1024
TEXTS = ("find", "stream", "level")
NUMBERS = ("before", "after", "since", "limit")


async def part(client: Client, secrets: SecretFilter, http: Request, name: str) -> Response:
    """Serve the equivalent of the platform's `GET /v1/logs/{name}`."""
    redact = await secrets.refresh()
    return json_response(await asyncio.to_thread(client.log_part, name, redact=redact, **_query(http)))


async def search(client: Client, secrets: SecretFilter, http: Request) -> Response:
    """Serve the equivalent of the platform's `GET /v1/search`."""
    redact = await secrets.refresh()
    word, cursor = (http.query_params.get(name, "") for name in ("filter", "cursor"))
    query = {name: value for name, value in _query(http).items() if name in (*TEXTS, "limit")}

    def search_logs() -> dict[str, Any]:
        names = search_units(word, client.at_once().names())
        return client.search_logs(names, cursor=cursor, redact=redact, **query)

    return json_response(await asyncio.to_thread(search_logs))


async def download(client: Client, secrets: SecretFilter, http: Request, zone: str) -> Response:
    """Stream all matching lines, unchanged except for redaction. `times=1` adds timestamps in `zone`."""
    name, query = http.path_params["name"], _query(http)
    await asyncio.to_thread(client.log_part, name, limit=1)  # raise any error before the response starts
    file = re.sub(r"[^\w.-]", "-", short(name))
    headers = {"content-disposition": f'attachment; filename="{file}.log"'}
    redact = await secrets.refresh()
    filters = {key: value for key, value in query.items() if key in TEXTS}
    if http.query_params.get("times") == "1":
        lines = _with_times(client.timed_log_lines(name, redact=redact, **filters), ZoneInfo(zone))
    else:
        lines = client.log_lines(name, redact=redact, **filters)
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
    params = http.query_params
    query: dict[str, Any] = {name: params[name] for name in TEXTS if params.get(name)}
    for name in NUMBERS:
        if name in params:
            try:
                query[name] = float(params[name]) if name == "since" else int(params[name])
            except ValueError:
                raise Refused(f"cannot use {name}={params[name][:100]!r}: it must be a number") from None
    return query
