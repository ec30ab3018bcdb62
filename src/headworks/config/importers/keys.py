"""A documented key of a foreign format, and its Headworks equivalent.

Each importer has a table of these. A key with `becomes` is converted, and its optional `remark` explains how. Any other
key is unsupported, and `hw import` prints its `remark`, which suggests an alternative. `page.py` generates
docs/reference/import-keys.md from the tables.

Read next: `draft.py`.
"""

from dataclasses import dataclass

NO_MEMORY_LIMIT = "use `limits: {memory: 2GiB}`, which requires cgroup v2"


@dataclass(frozen=True, slots=True)
class Key:
    """`path` is spelled as in the format's documentation, and `becomes` as for `hw explain`."""

    path: str
    becomes: str = ""
    remark: str = ""


def normalize_path(path: str) -> str:
    """Normalize a path for comparison."""
    normalized = "".join(char for char in path.lower() if char.isalnum() or char == ".")
    return normalized.replace("trygger", "trigger")
