"""Response types that several resources share. The others are defined next to their endpoints.

Each query response declares its schema (`hw.<noun>/<version>`), and fields are only ever added. Fields that end in
`_at` are wall-clock seconds since the epoch, whichever clock they were measured on.
"""

from typing import Any

import msgspec


class ErrorShape(msgspec.Struct, frozen=True):
    """An error response. `kind` is its category (headworks/errors.py), and `code` a stable identifier."""

    kind: str
    code: str
    message: str
    hint: str
    detail: dict[str, Any]


class StoredId(msgspec.Struct, frozen=True):
    """The ID under which an item was stored."""

    id: int | str
