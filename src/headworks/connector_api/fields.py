"""The syntax of `fields` for sources that have none of their own, and for CSV files. Pure.

    NAME: [PATH] [TYPE] [* FACTOR] [± OFFSET] [null=A|B] [zone=ZONE] [format=FORMAT] [age=DURATION] [good=A|B]

Read next: `stage/transforms/fields.py`, which applies the rules.
"""

import re
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, tzinfo
from decimal import Decimal
from typing import NamedTuple

from headworks.connector_api.declaration import FieldProblem, field_problems
from headworks.foundation.durations import duration
from headworks.model.records.field_types import FLOAT64, FRACTIONAL, INTEGER_BITS, TEXT, FieldType, parse_type
from headworks.model.signals.device_values import UNITS_PER_S, parse_zone
from headworks.model.signals.validity import QUALITY, quality_text
from headworks.model.stage.specs import Address

FIELDS_MAX, DEFINITION_CHARS_MAX = 900, 1000
ARRIVAL, TIMESTAMPTZ = "arrival_time", FieldType("timestamptz")
NUMBER_KINDS = {*INTEGER_BITS, *FRACTIONAL}
_ALIASES = {"float": "float64", "int": "int64", "bool": "boolean", "string": "text"}
_KINDS = {*NUMBER_KINDS, "boolean", "text", "json", "timestamptz"}
_METADATA = re.compile(r"\$(topic|key|path)(\.-?\d{1,3})?|\$(header|query)\..+", re.ASCII)
_QUOTED = r""""[^"]*"|'[^']*'"""
_WORD = re.compile(rf"(?:{_QUOTED}|\S)+")
_STEP = re.compile(rf"{_QUOTED}|[^.]+")
_NUMBER = r"\d{1,20}(?:\.\d{1,20})?(?:e-?\d{1,2})?"
_ARITHMETIC = re.compile(rf"(?:\* ?(-?{_NUMBER}))? ?([-+] ?{_NUMBER})?", re.ASCII)
_NAME = re.compile(r"[^\W\d]\w{0,62}|\w{0,62}\*")


class FieldRule(NamedTuple):
    """One entry. A `name` that ends in `*` is the prefix for the flattened contents of the object at `path`."""

    name: str
    path: tuple[str, ...]
    metadata: str = ""  # `$topic`, `$header` and so on; the path then refers to it instead of the payload
    type: FieldType | None = None
    scale: Decimal = Decimal(1)
    offset: Decimal = Decimal(0)
    nulls: tuple[str, ...] = ()
    zone: tzinfo | None = None
    pattern: str = ""
    age_s_max: float | None = None
    good: tuple[str, ...] = ()  # the codes of `quality` that are good; all others are bad

    @property
    def is_scaled(self) -> bool:
        """Whether it has a factor or an offset."""
        return self.scale != 1 or self.offset != 0


def check_fields(_: Address, fields: Mapping[str, str]) -> Iterator[FieldProblem]:
    """See `Connector.check_fields`."""
    if len(fields) > FIELDS_MAX:
        yield FieldProblem("", f"a stage can have at most {FIELDS_MAX} `fields`")
    yield from field_problems(fields, parse_rule)


def field_type(word: str) -> FieldType | None:
    """The type that a word names, if a field can have it."""
    parsed = parse_type(_ALIASES.get(word, word))
    return parsed if parsed and parsed.kind in _KINDS and not (parsed.is_array or parsed.null_is_json) else None


def parse_rule(name: str, text: str) -> FieldRule:
    """Raises ValueError with a message for the user, and a hint after a semicolon."""
    if not _NAME.fullmatch(name):
        raise ValueError("a field name has up to 63 letters, digits and underscores, and no leading digit")
    if name.lower() in ("time", "key", "headers", ARRIVAL) and name not in ("time", "key"):
        raise ValueError(f"the field name `{name}` is reserved; use `time` or `key` to set those of the record")
    if len(text) > DEFINITION_CHARS_MAX:
        raise ValueError(f"the definition is longer than {DEFINITION_CHARS_MAX} characters")
    words = _WORD.findall(text)
    options = [word.partition("=") for word in words if re.match(r"[a-z]+=", word)]
    words = [word for word in words if not re.match(r"[a-z]+=", word)]
    implied = {"time": TIMESTAMPTZ, "key": TEXT}.get(name)
    starts_with_type = not implied and words and field_type(words[0]) and not (words[1:] and field_type(words[1]))
    has_path = words and not starts_with_type and not re.fullmatch(r"[-+*][-\d.e]*", words[0])
    rule = _with_path(name, words.pop(0) if has_path else "." if name.endswith("*") else name)
    declared = field_type(words.pop(0)) if words and field_type(words[0]) else implied
    if not (arithmetic := _ARITHMETIC.fullmatch(" ".join(words))):
        hint = "write PATH TYPE, such as `ENERGY.Power float * 0.1`, with float, int, decimal, bool, text or json"
        if not declared:
            hint += ", and quote a name with spaces, as in `'Energy (kWh)' float`"
        raise ValueError(f"unexpected `{' '.join(words)}`; {hint}")
    rule = rule._replace(scale=Decimal(arithmetic[1] or 1), offset=Decimal((arithmetic[2] or "0").replace(" ", "")))
    rule = rule._replace(type=declared or (FLOAT64 if rule.is_scaled else None))
    if implied and rule.type != implied:
        raise ValueError(f"`{name}` is always {implied}; remove the type")
    if rule.type and rule.is_scaled and rule.type.kind not in NUMBER_KINDS:
        raise ValueError(f"{rule.type} cannot be scaled; remove the factor and the offset")
    for option, _, value in options:
        rule = _with_option(rule, option, value)
    return rule


def _unquoted(text: str) -> str:
    return text[1:-1] if re.fullmatch(_QUOTED, text) else text


def _with_path(name: str, text: str) -> FieldRule:
    if text.startswith("$"):
        if not _METADATA.fullmatch(text) or name.endswith("*"):
            raise ValueError(f"cannot read `{text}`; use $topic, $topic.1, $path, $path.1, $query.NAME or $header.NAME")
        metadata, _, step = text.partition(".")
        return FieldRule(name, (step,) if step else (), metadata)
    if not (path := tuple(map(_unquoted, _STEP.findall(text)))) and not name.endswith("*"):
        raise ValueError("the path is empty; a payload that is not an object has the path `value`")
    return FieldRule(name, path)


def _with_option(rule: FieldRule, option: str, value: str) -> FieldRule:
    if option == "null":
        return rule._replace(nulls=(*rule.nulls, *map(_unquoted, value.split("|"))))
    allowed = ["null", *("zone", "format") * (rule.type == TIMESTAMPTZ), *("age",) * (rule.name == "time")]
    if rule.name.lower() == QUALITY:
        allowed.append("good")
    if option not in allowed:
        raise ValueError(f"`{option}` is not an option of this field; allowed: {', '.join(allowed)}")
    if option == "good":
        if not value:
            raise ValueError("`good` has no codes; list them, as in `good=192|216`")
        return rule._replace(good=(*rule.good, *map(quality_text, map(_unquoted, value.split("|")))), type=TEXT)
    value = _unquoted(value)
    if option == "zone":
        return rule._replace(zone=parse_zone(value))
    if option == "age":
        return rule._replace(age_s_max=duration(value))
    if value not in UNITS_PER_S and not _is_complete(value):
        raise ValueError('the format must have a whole date; write s, ms, us, ns or a pattern such as "%d.%m.%Y %H:%M"')
    return rule._replace(pattern=value)


def _is_complete(pattern: str) -> bool:
    """`%Z` is rejected because `strptime` reads a zone's name and then ignores it."""
    sample = datetime(2026, 11, 23, tzinfo=UTC)
    try:
        return "%Z" not in pattern and datetime.strptime(sample.strftime(pattern), pattern).date() == sample.date()
    except ValueError, re.error:
        return False
