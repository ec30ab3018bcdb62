"""The script `hw` of an older installation begins here. The commands are in `headworks/cli/`."""

from headworks.cli.entry_point import run

__all__ = ["run"]
