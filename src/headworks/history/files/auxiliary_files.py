"""The auxiliary files of an archive, for code that must run without pyarrow."""

import os
from pathlib import Path

ARCHIVE_INDEX = ".headworks-index."  # followed by the prefix of the stage's files


def is_archive_scratch(directory: Path, name: str) -> bool:
    """Whether this is an index, a request to flush, or the directory of an uncommitted rewrite. Backups omit them."""
    if os.path.basename(name).startswith((ARCHIVE_INDEX, f".{ARCHIVE_INDEX}")):
        return True
    return name.endswith((".staged", ".flush")) and os.path.exists((directory / name).with_suffix(".rewrite"))
