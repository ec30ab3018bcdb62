"""File descriptors for sources with hundreds of connections."""

from headworks.native.limits import open_files_limits, set_open_files_limit


def raise_file_limit() -> None:
    """A service starts with a soft limit of 1,024."""
    _, files_max = open_files_limits()
    set_open_files_limit(files_max)
