"""Versions of a topic's schema, and the converters that bring a record up to date. Pure.

    convert:                            # the schema has version 1.2
      "1.0": SQL that produces 1.1      a 1.0 record passes through both, a 1.1 record through the second
      "1.1": SQL that produces 1.2

A record passes through the converters of its own and all later versions. A new version therefore needs at most one new
converter, and the earlier ones never change. A version without a converter is compatible with its successor, as
`compatibility:` requires. That holds only within a major version: a record is converted only if the first of those
converters has its major version.

Used by readers (`records/conversion.py`), and by the broker, which accepts what readers can convert.
"""

import re
from collections.abc import Mapping

VERSION = re.compile(r"(\d{1,6})\.(\d{1,6})", re.ASCII)


def parse_version(version: str) -> tuple[int, int] | None:
    """Parse a version into a comparable tuple; None if it is invalid."""
    match = VERSION.fullmatch(version)
    return (int(match[1]), int(match[2])) if match else None


def converters_for[Converter](version: str, converters: Mapping[str, Converter]) -> list[Converter]:
    """The converters to apply to a record of this version, in order. `converters` is keyed by version."""
    version_key = parse_version(version)
    if version_key is None:
        return []
    later = sorted(
        (parsed, key) for key in converters if (parsed := parse_version(key)) is not None and parsed >= version_key
    )
    return [converters[key] for _, key in later] if later and later[0][0][0] == version_key[0] else []
