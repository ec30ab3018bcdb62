"""The auxiliary files of an archive, for code that must run without pyarrow."""

import os
from pathlib import Path

ARCHIVE_INDEX = ".headworks-index."  # followed by the prefix of the stage's files
RECOVERABLE = ".recoverable"  # the suffix of the directory of `recoverable_files.py`


def is_archive_scratch(directory: Path, name: str) -> bool:
    """Whether this is an index, a request to flush, or has uncommitted or expired files. Backups omit them."""
    if os.path.basename(name).startswith((ARCHIVE_INDEX, f".{ARCHIVE_INDEX}")):
        return True
    return name.endswith((".staged", ".flush", RECOVERABLE)) and os.path.exists(
        (directory / name).with_suffix(".rewrite")
    )
