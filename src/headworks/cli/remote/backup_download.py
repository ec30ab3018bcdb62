"""`hw backup FILE` over SSH: the server runs `hw backup -`, and the client writes the file.

A shell's redirection is no substitute: Windows PowerShell 5.1 re-encodes binary output, and a failure would leave a
truncated file that others can read.
"""

import sys
from collections.abc import Callable
from pathlib import Path
from typing import IO

import click

from headworks.cli.commands.backup import backup
from headworks.errors import Refused
from headworks.exit_codes import Exit
from headworks.operations.backup.archive_file import check_target, save_archive

SUPPORTED_OPTIONS = ("--exclude", "--overwrite")


class _ServerFailure(Exception):
    """Discards the partial file."""


def file_position(arguments: list[str]) -> int | None:
    """The index of FILE in the command line of `hw backup`, unless it is missing or `-`."""
    positions = _split(arguments)[1]
    return positions[0] if len(positions) == 1 and arguments[positions[0]] != "-" else None


def download_backup(arguments: list[str], position: int, run: Callable[[list[str], IO[bytes]], int]) -> int:
    """Save the backup, and return the exit status. `run` runs a command on the server with the given stdout."""
    options = _split(arguments)[0]
    if unsupported := [option for option in options if option not in SUPPORTED_OPTIONS]:
        hint = f"a backup to a local file takes only {' and '.join(SUPPORTED_OPTIONS)}"
        raise Refused(f"cannot run `hw backup FILE` with {unsupported[0]} over SSH", hint=hint)
    target, overwrite = Path(arguments[position]).absolute(), "--overwrite" in options
    check_target(target, overwrite=overwrite)
    status = int(Exit.OK)

    def receive(output: IO[bytes]) -> bool:
        nonlocal status
        status = run([*arguments[:position], "-", *arguments[position + 1 :]], output)
        is_incomplete = status == Exit.UNMET and output.tell() > 0
        if status != Exit.OK and not is_incomplete:
            raise _ServerFailure
        return not is_incomplete

    try:
        spared = save_archive(target, receive, overwrite=overwrite)
    except _ServerFailure:
        return status
    print(f"wrote {target}", file=sys.stderr, flush=True)
    if spared is not None:
        print(f"the backup from before the first incomplete one is kept as {spared}", file=sys.stderr, flush=True)
    return status


def _split(arguments: list[str]) -> tuple[list[str], list[int]]:
    """The names of the options, and the indexes of the positional arguments."""
    valued = {
        name
        for option in backup.params
        if isinstance(option, click.Option) and not option.is_flag
        for name in option.opts
    }
    options: list[str] = []
    positions: list[int] = []
    words = enumerate(arguments[1:], 1)
    for index, word in words:
        if word == "--":
            positions += [later for later, _ in words]
        elif word.startswith("-") and word != "-":
            options.append(word.partition("=")[0])
            if word in valued:
                next(words, None)
        else:
            positions.append(index)
    return options, positions
