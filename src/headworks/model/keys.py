"""Validation of store keys, and the key layout of the platform's state.

All engines and writers share one set of rules. It combines the strictest limits of the supported engines (ZooKeeper's
path rules, no NUL in PostgreSQL text), so a key that one store accepts is valid in all.

`store/validation.py` checks every transaction, and `config/building/triggers.py` the watched keys. `codec.py` describes
the values.
"""

import unicodedata
from collections.abc import Iterable
from functools import lru_cache

from headworks.foundation.regexes import regex
from headworks.names import split_app

KEY_BYTES_MAX = 512
SEGMENT_BYTES_MAX = 200
SEGMENTS_MAX = 16
PLATFORM_KEY = "/platform/head"
ALERTS_KEY = "/platform/alerts"
ALERT_CONTROLS_KEY = "/platform/alert-controls"
OUTBOX = "/outbox"
CHUNKS = "/platform/chunks"  # parts of values that are too large for one entry
RESERVED_PREFIXES = ("/platform", "/app", "/request", OUTBOX)  # prefixes reserved for the platform's state

_FORBIDDEN = regex("[\x00-\x1f\x7f-\x9f\ud800-\uf8ff\ufff0-\uffff]")


@lru_cache(maxsize=16_384)
def key_fault(key: str) -> str | None:
    """Why a key is invalid, or None."""
    if not key.startswith("/"):
        return "keys must begin with '/'"
    if not (key.isascii() and key.isprintable()) and _FORBIDDEN.search(key):
        return "keys must not contain control or private-use characters"
    segments = key.split("/")[1:]
    if "" in segments:
        return "keys must not contain an empty segment or end with '/'"
    if "." in segments or ".." in segments:
        return "keys must not contain the segments '.' or '..'"
    if len(segments) > SEGMENTS_MAX:
        return f"keys are limited to {SEGMENTS_MAX} segments"
    if len(key.encode()) > KEY_BYTES_MAX:
        return f"keys are limited to {KEY_BYTES_MAX} bytes"
    if any(len(segment.encode()) > SEGMENT_BYTES_MAX for segment in segments):
        return f"key segments are limited to {SEGMENT_BYTES_MAX} bytes"
    if not key.isascii() and not unicodedata.is_normalized("NFC", key):
        return "keys must be in Unicode normal form C"
    return None


def _key(section: str, name: str) -> str:
    app, rest = split_app(name)
    return f"/app/{app}/{section}/{rest}"


def spec_key(unit: str) -> str:
    """The key of a unit's `UnitSpec`."""
    return _key("specs", unit)


def trigger_state_key(unit: str) -> str:
    """The key of a unit's `TriggerState`."""
    return _key("armed", unit)


def instance_key(name: str) -> str:
    """The key of an `Instance`."""
    return _key("processes", name)


def previous_key(unit: str, digest: str) -> str:
    """The key of a previous spec of a unit."""
    return _key("previous", f"{unit}/{digest}")


def retired_key(name: str) -> str:
    """The key of a removed instance's last run number."""
    return _key("retired", name)


def release_key(release: str) -> str:
    """The key of a release, by its id `shop/7`."""
    return _key("releases", release)


def deployment_key(app: str) -> str:
    """The key of an app's `Deployment`."""
    return _key("upgrade", f"{app}/state")


def request_key(request_id: str) -> str:
    """The key of a `Request`."""
    return f"/request/{request_id}"


def outbox_key(turn: int, index: int) -> str:
    """The key under which part of a turn's history waits to be written to its journal."""
    return f"{OUTBOX}/{turn:016d}/{index:04d}"


def turn_in(key: str) -> int:
    """The turn number in an `outbox_key`. Raises ValueError if there is none."""
    return int(name_in(key))


def name_in(key: str) -> str:
    """The second segment of a key: `edge-1` for `/share/edge-1`."""
    return key.split("/", 3)[2]


def entry_of_chunk(key: str) -> str:
    """The key of the entry that a chunk is a part of; empty for a key that is not below `CHUNKS`."""
    return key.removeprefix(CHUNKS).rpartition("/")[0] if key.startswith(f"{CHUNKS}/") else ""


def split_app_key(key: str) -> tuple[str, str]:
    """Split `/app/main/specs/web` into `specs` and `main/web`. Keys outside `/app` give empty strings."""
    parts = key.split("/", 4)
    return (parts[3], f"{parts[2]}/{parts[4]}") if len(parts) == 5 and parts[1] == "app" else ("", "")


def names_in(keys: Iterable[str], *prefixes: str) -> set[str]:
    """The full names in those keys that belong to these sections of an app."""
    return {name for section, name in map(split_app_key, keys) if section in prefixes}


def request_in(key: str) -> str:
    """The request ID in a `request_key`; empty for other keys."""
    return key.removeprefix("/request/") if key.startswith("/request/") else ""
