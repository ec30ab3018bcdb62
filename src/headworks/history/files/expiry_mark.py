"""The time before which retention has deleted rows of an archive.

The remaining files do not reveal it, because late records can be older. Nor does `retention`, which can change.
"""

from contextlib import suppress

from headworks.history.files.file_index import TIME_MIN
from headworks.history.files.storage import Storage


def expired_before_ms(storage: Storage) -> int:
    """`TIME_MIN` if the mark is missing or damaged."""
    with suppress(ValueError):
        return int(storage.read_expiry())
    return TIME_MIN


def mark_expired(storage: Storage, before_ms: int) -> None:
    """The mark only advances."""
    if before_ms > expired_before_ms(storage):
        storage.write_expiry(b"%d\n" % before_ms)
