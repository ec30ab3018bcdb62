"""The kinds of signals, and which readings are valid. Pure. Read next: `headworks/signals/`.

These definitions are in `model/` because the SQL of stages needs them too.
"""

import json
import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Annotated, Any, Literal

import msgspec

from headworks.model.signals.device_values import PLACEHOLDERS

QUALITY = "quality"  # the field that rates the other fields of its record
QUALITY_NAMES = (QUALITY, "Quality", "QUALITY")
NON_SIGNALS = frozenset(["key", "time", "headers", QUALITY])  # columns that have no kind of their own
QUALITY_HEADER = "hw-quality"  # `bad` or `uncertain`, if a stage has dropped that field
INVALID_HEADER = "hw-invalid"  # lists the fields that are null because their value was invalid, as a JSON array
PARTIAL_HEADER = "hw-partial"  # the other nulls stand for fields that the device's message lacked
Quality = Literal["good", "uncertain", "bad"]
SignalKind = Literal["sampled", "on_change", "unknown"]
# What a source has received, after an outage, of the messages that it missed: none, all of them with their time of
# arrival, or all of them with the device's time.
Recovery = Literal["none", "values", "history"]

# A word may be followed by a cause, as in `BadNotConnected`, `Bad_Stale` and `bad (timeout)`, but not in `badge`.
_CAUSE = r"([^a-z].*)?"
_PREFIX = "(opc.?quality.?)?"  # of the constants of OPC DA
_BAD_WORDS = (
    "bad|invalid|error|fault|failed|stale|offline|nok|not.?(good|ok)"
    "|not.?connected|out.?of.?service|last.?known(.?value)?|waiting.?for.?initial.?data"  # the names in OPC DA
    "|(comm|communication|device|sensor).?fail(ure)?|config(uration)?.?error"
)
_UNCERTAIN_WORDS = (
    "uncertain|questionable|suspect|doubtful"
    "|last.?usable(.?value)?|sensor.?not.?accurate|sub.?normal|(eu|egu|engineering).?(units.?)?exceeded"
)
# What devices and historians write in place of a value while they have none. In lower case.
OUTAGE_MARKERS = PLACEHOLDERS | {"bad", "bad input", "comm fail", "i/o timeout", "intf shut", "no data", "scan off"}
BAD_PATTERN = rf"^\s*(?i:{_PREFIX}({_BAD_WORDS})){_CAUSE}$"  # also valid in Arrow
_BAD = re.compile(BAD_PATTERN)
_UNCERTAIN = re.compile(rf"\s*(?i:{_PREFIX}({_UNCERTAIN_WORDS})){_CAUSE}$")
_QUALITY_CHARS_MAX = 200
_Seconds = Annotated[float, msgspec.Meta(ge=0, le=1e10)]


class Timing(msgspec.Struct, frozen=True, array_like=True):
    """The kind of a signal. A sampled one has an interval, and is overdue `hold_s` after a reading."""

    kind: SignalKind
    interval_s: _Seconds = 0.0
    hold_s: _Seconds = 0.0


ON_CHANGE, UNKNOWN = Timing("on_change"), Timing("unknown")


def quality_named(value: Any) -> Quality:
    """The meaning of a record's `quality` field. Numeric codes differ between vendors, so they count as good."""
    return _quality_of_text(value[:_QUALITY_CHARS_MAX]) if type(value) is str else "good"


@lru_cache(256)
def _quality_of_text(text: str) -> Quality:
    if _BAD.match(text):
        return "bad"
    return "uncertain" if _UNCERTAIN.match(text) else "good"


def declared_quality(fields: Mapping[str, Any]) -> Any:
    """The value of a record's field `quality`, or None."""
    return next((fields[name] for name in QUALITY_NAMES if fields.get(name) is not None), None)


def quality_of_values(fields: Mapping[str, Any]) -> Quality:
    """The declared quality of the fields that have a value. A poller marks a record `bad` for those that are null."""
    declared = declared_quality(fields)
    return "good" if declared == "bad" and None in fields.values() else quality_named(declared)


def voids_values(quality: Any, *, marks_nulls: bool) -> bool:
    """Whether a quality makes a record's values invalid. A poller's `bad` concerns only the fields that are null."""
    return quality_named(quality) == "bad" and not (marks_nulls and quality == "bad")


def is_outage_marker(value: Any) -> bool:
    """Whether a value stands for "no valid reading", such as Home Assistant's `unavailable`."""
    return type(value) is str and value.strip().lower() in OUTAGE_MARKERS


def invalid_header(fields: Iterable[str]) -> str:
    """The value of `INVALID_HEADER`."""
    return json.dumps(sorted({*fields}), separators=(",", ":"))


def invalid_fields(header: str | bytes) -> list[str]:
    """The inverse of `invalid_header`; empty if it is malformed."""
    try:
        names = json.loads(header)
    except ValueError, TypeError, RecursionError:
        return []
    return [name for name in names if isinstance(name, str)] if isinstance(names, list) else []
