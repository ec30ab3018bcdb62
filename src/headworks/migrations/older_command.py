"""Refuses the queries that the `hw` of 0.6.0 has read from a file of version 1, if they would now give other results.

`hw self-update` leaves that command installed. It cannot announce the change, and only other nodes would convert it.
"""

import json
from typing import Any

from headworks.errors import Refused
from headworks.migrations.queries import truncating


def check_queries(request: bytes) -> None:
    """Raise Refused if a JSON request has a stage or converter of version 1 that may divide integers."""
    json.loads(request, object_hook=_check_spec)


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
