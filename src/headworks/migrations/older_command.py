"""Checks the specs that the `hw` of 0.6.0 sends, because `hw self-update` leaves that command installed.

Queries from a file of version 1 are refused if they would now give other results: that command cannot announce the
change, and only other nodes would convert them. Its default for `shared_topics` is replaced.
"""

import json
from typing import Any

from headworks.errors import Refused
from headworks.migrations.queries import truncating
from headworks.migrations.specs import FORMER_SHARED_TOPICS


def current_request(request: bytes) -> bytes:
    """Convert a JSON request. Raises Refused if it has a stage or converter of version 1 that may divide integers."""
    return json.dumps(json.loads(request, object_hook=_current_spec)).encode()


def _current_spec(fields: dict[str, Any]) -> dict[str, Any]:
    if "edition" in fields and fields.get("shared_topics") == list(FORMER_SHARED_TOPICS):
        fields["shared_topics"] = []
    return _check_spec(fields)


def _check_spec(fields: dict[str, Any]) -> dict[str, Any]:
    if fields.get("edition") != 1:
        return fields
    rule = fields.get("rule") or {}
    queries = [fields.get("sql"), *map(rule.get, ("when", "until", "by")), *fields.get("convert", {}).values()]
    if any(isinstance(query, str) and ("${file:" in query or truncating(query) != query) for query in queries):
        message = "cannot use this file: `/` now keeps the remainder, but this `hw` is too old to show what changes"
        hint = "install the platform's version of `hw`, or add `version: 2` and write `//` wherever it must truncate"
        raise Refused(message, hint=hint, code="older_version")
    return fields
