"""Splits an HTTP body into records, for the webhook and the poller. Numbers keep all their digits."""

import time
from contextlib import suppress

import msgspec

from headworks.errors import Refused
from headworks.records.typed_records import encode_exact, repaired_json
from headworks.stage.transforms.payloads import RECORDS_MAX, documents, influx_lines
from headworks.streams.log.record_batch import Record

FORM = "application/x-www-form-urlencoded"


def records_in(body: bytes, content_type: str = "", payload_format: str = "") -> list[Record]:
    """One record for each element of a JSON array, each of a sequence of JSON values, or each line of line protocol.

    Other formats than JSON are only validated, because `stage/transforms/fields.py` converts them. Raises Refused.
    """
    if not body.strip():
        raise Refused("the body is empty")
    if payload_format in ("", "json"):
        values = _json_or_form(body, is_form=content_type.lower().startswith(FORM) and not payload_format)
    else:
        documents(body, payload_format)
        values = [line.encode() for line in influx_lines(body)] if payload_format == "influx" else [body]
    now_ms = time.time_ns() // 1_000_000
    return [Record(None, value, (), now_ms) for value in values]


def _json_or_form(body: bytes, *, is_form: bool) -> list[bytes]:
    """JSON comes first, because `curl -d` and many devices label it as a form."""
    with suppress(Refused):
        return _json_values(body.strip())
    if is_form:
        with suppress(Refused):
            return list(map(encode_exact, documents(body, "form")))
    return _json_values(repaired_json(body, quote=b'"').strip())


def _json_values(body: bytes) -> list[bytes]:
    try:
        body.decode()
        values = msgspec.json.decode(body, type=list[msgspec.Raw]) if body[:1] == b"[" else _object_or_lines(body)
        if not body or len(values) > RECORDS_MAX:
            raise Refused(f"the body has more than {RECORDS_MAX:,} records" if body else "the body is empty")
        return [msgspec.json.format(bytes(value), indent=-1) for value in values]
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise Refused(f"the body is not JSON or JSON Lines in UTF-8: {error}") from error


def _object_or_lines(body: bytes) -> list[msgspec.Raw]:
    try:
        return [msgspec.json.decode(body, type=msgspec.Raw)]
    except msgspec.DecodeError:
        return [msgspec.json.decode(line, type=msgspec.Raw) for line in body.split(b"\n") if line.strip()]
