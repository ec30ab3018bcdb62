"""Splits an HTTP body into records, for the webhook and the poller. Numbers keep all their digits."""

from __future__ import annotations

import time
from codecs import BOM_UTF8

import msgspec

from headworks.errors import Refused
from headworks.streams.log.record_batch import Record

RECORDS_MAX = 10_000


def records_in(body: bytes, content_type: str = "", payload_format: str = "") -> list[Record]:
    """One record for each element of a JSON array, or for each of a sequence of JSON values. Raises Refused."""
    body = body.removeprefix(BOM_UTF8).strip()
    if not body:
        raise Refused("the body is empty")
    try:
        body.decode()
        if body.startswith(b"["):
            values = msgspec.json.decode(body, type=list[msgspec.Raw])
        else:
            values = _object_or_lines(body)
        if len(values) > RECORDS_MAX:
            raise Refused(f"the body has more than {RECORDS_MAX:,} records")
        now_ms = time.time_ns() // 1_000_000
        return [Record(None, msgspec.json.format(bytes(value), indent=-1), (), now_ms) for value in values]
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise Refused(f"the body is not JSON or JSON Lines in UTF-8: {error}") from error


def _object_or_lines(body: bytes) -> list[msgspec.Raw]:
    try:
        return [msgspec.json.decode(body, type=msgspec.Raw)]
    except msgspec.DecodeError:
        return [msgspec.json.decode(line, type=msgspec.Raw) for line in body.split(b"\n") if line.strip()]
