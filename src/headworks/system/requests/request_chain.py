"""Tracks the ancestry and remaining TTL of requests. Pure.

A chain ends after `REQUEST_TTL` requests, so that triggers cannot start each other forever.

Called by `api/supervision/requests.py`, `api/deployment/config.py` and `startup/next_config.py`.
"""

import re
import secrets
from collections.abc import Mapping, Sequence
from typing import Any

from headworks.errors import Refused
from headworks.model.state import REQUEST_TTL, Request, State

ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}", re.ASCII)


def request_chain(state: State, parent: str | None, ttl: int | None, ancestors: Sequence[str]) -> dict[str, Any]:
    """Return the chain fields for a child of `parent`. If the parent is still in the state, its fields prevail."""
    if parent is None:
        return {"ttl": min(REQUEST_TTL, REQUEST_TTL if ttl is None else ttl)}
    stored = state.requests.get(parent)
    inherited = stored.ancestors if stored is not None else ancestors
    remaining = min(REQUEST_TTL if stored is None else stored.ttl, REQUEST_TTL if ttl is None else ttl + 1)
    names = tuple(name for name in (parent, *inherited) if ID.fullmatch(name))[:REQUEST_TTL]
    return {"parent": parent, "ancestors": names, "ttl": remaining - 1}


def apply_request(chain: Mapping[str, Any], by: str, requested_at: float) -> Request:
    """Create the request that represents a configuration change. Raises Refused if the chain's TTL is exhausted."""
    if chain["ttl"] < 0:
        hint = "inspect the chain with `hw requests --tree` and fix the trigger that causes the loop"
        raise Refused("cannot apply this configuration: the request chain is too long", hint=hint, code="chain")
    return Request(f"r-{secrets.token_hex(5)}", "apply", (), by, requested_at, **chain)
