"""Parses the kernel's cgroup interface files."""

from pathlib import Path


def read_value(path: Path) -> str:
    """Return the content, or an empty string if the file cannot be read."""
    try:
        return path.read_text().strip()
    except OSError, ValueError:
        return ""


def read_number(path: Path) -> int | None:
    """Return the integer in a file, or None for `max` or a missing file."""
    text = read_value(path)
    return int(text) if text.removeprefix("-").isdigit() else None


def read_fields(path: Path) -> dict[str, int]:
    """Parse a file of `name number` lines."""
    pairs = (line.split() for line in read_value(path).splitlines())
    return {pair[0]: int(pair[1]) for pair in pairs if len(pair) == 2 and pair[1].isdigit()}
