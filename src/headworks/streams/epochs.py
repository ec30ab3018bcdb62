"""Epochs distinguish a home from its restored backups and clones, like the timelines of PostgreSQL.

Each start of a process appends an epoch with a random id to a file in the home. A copy shares the earlier epochs with
its original, and none of the later ones. The broker also records its log end offsets, which show where the two diverge.

Read next: `broker/epoch_history.py`, `stage/positions/choice.py`.
"""

import os
from collections.abc import Sequence
from pathlib import Path

import msgspec

from headworks.foundation import files
from headworks.home import Layout

EPOCHS_MAX = 256


class Epoch(msgspec.Struct, frozen=True, omit_defaults=True):
    """One lifetime of a process."""

    id: str
    restore: str = ""  # the id of the latest `hw restore` before it
    ends: dict[str, list[int]] = {}  # by topic id, the end offset of each partition when it began


def restore_id(home: Path) -> str:
    """The id of the restore that created this home; empty if none did."""
    return "".join(files.lines_of(home / Layout.RESTORE_ID))


def with_new_epoch(epochs: Sequence[Epoch], home: Path, ends: dict[str, list[int]] | None = None) -> list[Epoch]:
    """The history with an epoch that begins now."""
    return [*epochs, Epoch(os.urandom(6).hex(), restore_id(home), ends or {})][-EPOCHS_MAX:]
