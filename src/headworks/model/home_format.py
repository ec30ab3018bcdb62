"""The format number of a home, which covers everything written there. It is stored as `meta.format`.

An older version may have to reopen the home: within the first minute after `hw self-update`, or after a downgrade. A
version that finds a higher number than its own refuses to start and reports both numbers.

Every home has at least `FORMAT`. It has the format of a later version only while it stores a setting of that version
that older ones must not ignore (`config/required_format.py`), so other homes can still return to them.

`hw self-update` starts the new version with the home's current format, which is raised once it passes its trial
(`system/startup/version_trial.py`). Until then the API rejects anything that needs a higher format.
"""

from collections.abc import Iterator
from typing import Any

import msgspec

lazy from headworks.model.specs import PlatformSpec, UnitSpec
lazy from headworks.model.state import State

# The highest format that each version reads. The next version keeps that of the latest release until it adds a setting
# that older versions must not ignore.
FORMATS = {"0.1.0": 3, "0.2.0": 4, "0.3.0": 5, "0.4.0": 6, "0.5.0": 7, "0.6.0": 8}
FORMAT = FORMATS["0.1.0"]
LATEST_FORMAT = max(FORMATS.values())
CHUNKED_FORMAT = 2  # the first format with chunked entries of any size
NEW_VALUES = {  # field values that homes below `FORMAT` cannot store; later ones are declared with `NewValues`
    2: frozenset({"Probe.kind log"}),
    3: frozenset({"Probe.kind sql", "Probe.kind jmx"}),
}


def stored_specs(state: State) -> Iterator[PlatformSpec | UnitSpec]:
    """Yield every spec that is in effect, or could be after a rollback or a failover."""
    if state.spec is not None:
        yield state.spec
    yield from (previous.unit for by_digest in state.previous.values() for previous in by_digest.values())
    for release in state.releases.values():
        yield release.spec
        yield from release.elsewhere.values()


def needs_newer(value: Any, format: int) -> str:
    """The first of the `NEW_VALUES` in a value that this format does not allow, or an empty string."""
    new = {word for number, words in NEW_VALUES.items() if number > format for word in words}
    return next((word for word in _words(value) if word in new), "") if new else ""


def _words(value: Any) -> Iterator[str]:
    """Recursively yield the tags and string fields of structs, as `Struct.field value`."""
    if isinstance(value, msgspec.Struct):
        name, config = type(value).__name__, value.__struct_config__
        if config.tag is not None:
            yield f"{name}.{config.tag_field} {config.tag}"
        for field in value.__struct_fields__:
            inner = getattr(value, field)
            if isinstance(inner, str):
                yield f"{name}.{field} {inner}"
            else:
                yield from _words(inner)
    elif isinstance(value, dict):
        for inner in value.values():
            yield from _words(inner)
    elif isinstance(value, tuple | list | frozenset):
        for inner in value:
            yield from _words(inner)
