"""Finds the files in a source directory that Git ignores."""

import os
import subprocess
from pathlib import Path

from headworks.errors import Refused

TIMEOUT_S = 60


def ignored_paths(source: Path) -> list[str]:
    """The ignored files and directories, relative to `source`. Raises Refused unless it is in a Git work tree."""
    command = ["git", "-c", "core.fsmonitor=false", "ls-files", "-z", "--others", "--ignored", "--exclude-standard"]
    try:
        result = subprocess.run(
            [*command, "--directory"], cwd=source, capture_output=True, timeout=TIMEOUT_S, check=True
        )
    except (OSError, subprocess.SubprocessError) as error:
        cause = os.fsdecode(getattr(error, "stderr", None) or b"").partition("\n")[0] or error
        hint = "set `skip_ignored: false` to deploy them too, or deploy with `git push`"
        raise Refused(f"cannot list the ignored files of {source}: {cause}", hint=hint) from None
    names = [os.fsdecode(name).rstrip("/") for name in result.stdout.split(b"\0") if name]
    return [] if "." in names else names  # a directory that is ignored as a whole is build output


def is_in_work_tree(source: Path) -> bool:
    """Whether a directory or one of its parents has a `.git`."""
    return source.is_dir() and any((path / ".git").exists() for path in (source.resolve(), *source.resolve().parents))
