"""Reads small JSON files whose loss is harmless, because their content has a default or is computed again."""

from pathlib import Path

import msgspec


def read_json[T](path: Path, shape: type[T], *, ignores: type[OSError] = FileNotFoundError) -> T | None:
    """None if the file is missing or damaged. Pass `ignores=OSError` to treat an unreadable one likewise."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=shape)
    except ignores, msgspec.DecodeError, UnicodeDecodeError:
        return None
