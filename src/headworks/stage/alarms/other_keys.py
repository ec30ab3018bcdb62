"""Lets a rule use `latest`: each call becomes a field, which is added to the records before the rule judges them.

Limits, peaks and messages then treat `latest('outflow', 'flow', '10s')` like any field, named `outflow.flow`.
"""

from fnmatch import fnmatchcase

from msgspec.structs import replace

from headworks.model.alarms.rules import RuleSpec
from headworks.records.sql.latest import LatestCalls
from headworks.records.sql.rows import plain_value
from headworks.records.sql.statements import ALONE
from headworks.records.typed_records import decode_fields, encode_exact
from headworks.stage.transforms.latest_values import LatestValues
from headworks.streams.log.record_batch import Record


def without_latest(spec: RuleSpec, late_s: float) -> tuple[RuleSpec, LatestValues | None]:
    """The rule with fields in place of its calls, and the source of these fields if it has any."""
    calls = LatestCalls()
    when, until = (calls.replaced(text, lambda call: f'"{call.label}"') for text in (spec.when, spec.until))
    if not calls.calls:
        return spec, None

    def is_watched(key: bytes | None) -> bool:
        return fnmatchcase((key or b"").decode(errors="replace"), spec.key or "*")

    return replace(spec, when=when, until=until), LatestValues(calls.calls, late_s, is_watched)


def with_latest(record: Record, latest: LatestValues) -> Record:
    """A tombstone or an unreadable record stays as it is."""
    fields = decode_fields(record.value, decimals=True)
    if fields is None:
        value = plain_value(record)
        if value is None or isinstance(value, bytes) or str(value).lstrip().startswith("{"):
            return record
        fields = {ALONE: value}
    labels = (call.label for call in latest.calls)
    return record._replace(value=encode_exact(fields | dict(zip(labels, latest.values_of(record), strict=True))))
