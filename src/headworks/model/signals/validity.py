"""The kinds of signals, and which readings are valid. Pure. Read next: `headworks/signals/`.

These definitions are in `model/` because the SQL of stages needs them too.
"""

import json
import re
from collections.abc import Collection, Iterable, Mapping
from decimal import Decimal
from functools import lru_cache
from typing import Annotated, Any, Literal, NamedTuple

import msgspec

from headworks.model.signals.device_values import PLACEHOLDERS

QUALITY = "quality"  # the field that rates the other fields of its record
QUALITY_NAMES = (QUALITY, "Quality", "QUALITY")
NON_SIGNALS = frozenset(["key", "time", "headers", QUALITY])  # columns that have no kind of their own
QUALITY_HEADER = "hw-quality"  # `bad` or `uncertain`, if that field does not show it
INVALID_HEADER = "hw-invalid"  # lists the fields that are null because their value was invalid, as a JSON array
UNCERTAIN_HEADER = "hw-uncertain"  # likewise, the fields whose value is uncertain
RATED_HEADER = "hw-rated"  # repeats a `quality` that does not apply to all fields, because those lists account for it
PARTIAL_HEADER = "hw-partial"  # the other nulls stand for fields that the device's message lacked
SCOPE_HEADER = "hw-scope"  # a bad record says nothing about the fields that it lacks, unlike a last will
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
_CODE = re.compile(r"\s*(-?\d+(\.0+)?|0x[\da-f]+)\s*", re.ASCII | re.IGNORECASE)
_QUALITY_CHARS_MAX = 200
# Fields about the device or the message, which a failed sensor keeps sending. In lower case.
_DIAGNOSTICS = frozenset(
    {"battery", "id", "last_seen", "linkquality", "rssi", "seq", "snr", "time", "timestamp", "ts", "unit", "uptime"}
)
_Seconds = Annotated[float, msgspec.Meta(ge=0, le=1e10)]


class Timing(msgspec.Struct, frozen=True, array_like=True):
    """The kind of a signal. A sampled one has an interval, and is overdue `hold_s` after a reading."""

    kind: SignalKind
    interval_s: _Seconds = 0.0
    hold_s: _Seconds = 0.0


ON_CHANGE, UNKNOWN = Timing("on_change"), Timing("unknown")


class Rating(NamedTuple):
    """The verdict on a record. `quality` applies to all its fields, and the sets have case-folded names."""

    quality: Quality = "good"
    invalid: frozenset[str] = frozenset()
    uncertain: frozenset[str] = frozenset()

    @property
    def substitutes(self) -> frozenset[str]:
        """The fields with a value that a stage has computed from an invalid one. They are in both sets.

        Stages and rules skip them. The history, in which only a null can be invalid, counts them as uncertain.
        """
        return self.invalid & self.uncertain

    def of(self, names: Collection[str]) -> Quality:
        """The worst quality among these case-folded fields."""
        if self.quality == "bad" or not self.invalid.isdisjoint(names):
            return "bad"
        return self.quality if self.uncertain.isdisjoint(names) else "uncertain"


GOOD = Rating()


def worst(*qualities: str) -> Quality:
    """The lowest of some qualities. An empty one is good."""
    if "bad" in qualities:
        return "bad"
    return "uncertain" if "uncertain" in qualities else "good"


def quality_named(value: Any) -> Quality:
    """The meaning of a record's `quality` field. Codes differ between vendors, so they are uncertain."""
    if value is False:
        return "bad"
    if is_quality_code(value):
        return "uncertain"
    return _quality_of_text(value[:_QUALITY_CHARS_MAX]) if type(value) is str else "good"


def is_quality_code(value: Any) -> bool:
    """Whether a value is an integer, in any form. A fraction is a measurement, such as a yield."""
    if type(value) in (float, Decimal):
        return float(value).is_integer()
    return type(value) is int or (type(value) is str and bool(_CODE.fullmatch(value)))


def quality_text(value: Any) -> str:
    """A quality in the form in which it is compared. pandas writes the code 192 as 192.0."""
    return str(value).lower() if type(value) is bool else str(value).strip().removesuffix(".0")


@lru_cache(256)
def _quality_of_text(text: str) -> Quality:
    if _BAD.match(text) or text.lower() == "false":
        return "bad"
    return "uncertain" if _UNCERTAIN.match(text) else "good"


def declared_quality(fields: Mapping[str, Any]) -> Any:
    """The value of a record's field `quality`, or None."""
    return next((fields[name] for name in QUALITY_NAMES if fields.get(name) is not None), None)


def quality_of_values(fields: Mapping[str, Any]) -> Quality:
    """The quality of the values of a record in the device table. There, `bad` beside a null concerns only the nulls."""
    declared = declared_quality(fields)
    return "good" if declared == "bad" and None in fields.values() else quality_named(declared)


def voids_values(quality: Any, *, marks_nulls: bool) -> bool:
    """Whether a quality makes a record's values invalid. A stored poll may lack `RATED_HEADER`, and `marks_nulls`."""
    return quality_named(quality) == "bad" and not (marks_nulls and quality == "bad")


def is_outage_marker(value: Any) -> bool:
    """Whether a value stands for "no valid reading", such as Home Assistant's `unavailable`."""
    return type(value) is str and value.strip().lower() in OUTAGE_MARKERS


def is_diagnostic(path: str) -> bool:
    """Whether a field describes the device or the message, and is no reading."""
    return path.rpartition(".")[2].lower() in _DIAGNOSTICS


def has_measurement(fields: Mapping[str, Any], *, counts_nulls: bool = True) -> bool:
    """Whether a record has a reading that is a number, or null in its place. A last will has at most a status."""
    pending = list(fields.items())
    for name, value in pending:  # which grows meanwhile
        if name in QUALITY_NAMES or is_diagnostic(name):
            continue
        if type(value) in (int, float, Decimal) or (counts_nulls and value is None):
            return True
        if type(value) is dict:
            pending += value.items()
    return False


def invalid_header(fields: Iterable[str]) -> str:
    """The value of `INVALID_HEADER` or `UNCERTAIN_HEADER`."""
    return json.dumps(sorted({*fields}), separators=(",", ":"))


def invalid_fields(header: str | bytes) -> list[str]:
    """The inverse of `invalid_header`; empty if it is malformed."""
    try:
        names = json.loads(header)
    except ValueError, TypeError, RecursionError:
        return []
    return [name for name in names if isinstance(name, str)] if isinstance(names, list) else []
