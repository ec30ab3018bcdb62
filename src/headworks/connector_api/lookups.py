"""The addresses of a stage's `lookup` tables. Implemented in `stage/transforms/lookup_sources.py`."""

from collections.abc import Collection

from headworks.connector_api.declaration import (
    Connector,
    Problem,
    Scheme,
    any_text,
    choice,
    file_path,
    interval,
    split_path,
)
from headworks.connector_api.registry import SCHEMES
from headworks.connector_api.topics import TOPIC
from headworks.model.stage.specs import Address

DEFAULT_EVERY = "10s"


def _parse_csv(text: str, declared: Collection[str]) -> Address:
    path, options = split_path(text, declared, "`csv:`")
    if not path.strip("/"):
        raise ValueError("the address has no file; use the form csv:sites.csv")
    return Address("csv", file_path(path), "", options)


def _line_number(value: str) -> Problem | None:
    is_valid = value.isdecimal() and len(value) < 10 and int(value) > 0
    return None if is_valid else Problem(f"`{value}` is not a line number")


_OPTIONS = {"every": interval, "empty": choice("empty", "wait", "allow")}
_CSV_OPTIONS = {
    **dict.fromkeys(("encoding", "delimiter", "columns", "string", "null"), any_text),
    **dict.fromkeys(("header_line", "data_line", "last_line"), _line_number),
    "decimal": choice("decimal", ".", ","),
}
_MODULE = "headworks.stage.transforms.lookup_sources"
LOOKUPS = {
    TOPIC.name: Connector(TOPIC, f"{_MODULE}:TopicLookup", _OPTIONS),
    "csv": Connector(Scheme("csv", "a CSV file", _parse_csv), f"{_MODULE}:CsvLookup", _OPTIONS | _CSV_OPTIONS),
    **{scheme.name: Connector(scheme, scheme.lookup, _OPTIONS) for scheme in SCHEMES.values() if scheme.lookup},
}


def parse_lookup(text: str) -> Address:
    """Split an address into its parts. Raises ValueError with a message for the user."""
    prefix, colon, rest = text.partition(":")
    if not colon:
        if text.partition("?")[0].lower().endswith(".csv"):
            raise ValueError(f"write `csv:{text}` for a file")
        return TOPIC.parse(text, _OPTIONS)
    for connector in LOOKUPS.values():
        if connector.scheme != TOPIC and prefix in (connector.scheme.name, *connector.scheme.aliases):
            return connector.scheme.parse(rest, connector.options)
    *others, last = (f"{name}:" for name, scheme in SCHEMES.items() if scheme.lookup)
    raise ValueError(f"`{prefix}:` cannot be a lookup; use a topic name, csv:, service:, {', '.join(others)} or {last}")
