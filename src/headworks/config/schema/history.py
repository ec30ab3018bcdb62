"""Annotations that give the version that added a configuration key. Pure.

Every key since 0.3.0 has one, or is nested in a key of the same version. Read next: `model/compatibility.py`.
"""

from typing import NamedTuple

import msgspec
from pydantic.fields import FieldInfo

from headworks.model.compatibility import spec_fields


class StoredIn(NamedTuple):
    """The spec field that was added for a key. Its `Since` declaration also applies to the key."""

    struct: type[msgspec.Struct]
    field: str

    @property
    def name(self) -> str:
        """`Struct.field`, as in `UsedSetting`."""
        return f"{self.struct.__name__}.{self.field}"

    @property
    def version(self) -> str:
        since = spec_fields(self.struct)[self.field].since
        assert since is not None, f"{self.name} has no `Since` declaration"
        return since.version


class Added(NamedTuple):
    """The version of a key without a spec field of its own, such as a shorthand for older settings."""

    version: str


def history_of(field: FieldInfo) -> StoredIn | Added | None:
    """Return a key's annotation, if it has one."""
    return next((note for note in field.metadata if isinstance(note, StoredIn | Added)), None)
