"""Rejects sources that hold placeholders instead of git submodules or Git LFS files.

Neither a push nor `git archive` transfers their content, and a clone lacks it until it is fetched.

Used by `operations/releases/preparation.py` and `cli/remote/checkout.py`.
"""

import re
from collections.abc import Collection, Iterator
from pathlib import Path

from headworks.errors import Refused
from headworks.model.escaping import escape

PATHS_SHOWN_MAX = 10
SETTINGS_BYTES_MAX = 1024**2
POINTER_BYTES_MAX = 1024  # from the Git LFS specification
_POINTER = re.compile(r"version https://git-lfs\.github\.com/spec/v1\s.*oid sha256:", re.DOTALL)


def check_complete(root: Path, names: Collection[str], gitlinks: Collection[str], shown: str) -> None:
    """Raise Refused if content is missing. `names`: the files below `root`; `gitlinks`: the submodules of a commit."""
    for problem, command in missing_content(root, names, gitlinks):
        hint = f"run `{command}` in a clone, then deploy the clone with `hw deploy DIRECTORY`"
        raise Refused(f"cannot deploy {shown}: {problem}", hint=hint, code="incomplete_source")


def missing_content(root: Path, names: Collection[str], gitlinks: Collection[str]) -> Iterator[tuple[str, str]]:
    """Describe each kind of missing content, with the command that fetches it."""
    cases = (
        ("submodules", _empty_submodules(root, names, gitlinks), "git submodule update --init --recursive"),
        ("Git LFS files", _lfs_pointers(root, names), "git lfs pull"),
    )
    for kind, missing, command in cases:
        if paths := sorted(missing):
            listed = ", ".join(map(escape, paths[:PATHS_SHOWN_MAX]))
            listed += f" and {len(paths) - PATHS_SHOWN_MAX} more" if len(paths) > PATHS_SHOWN_MAX else ""
            yield f"{kind} are missing ({listed})", command


def _empty_submodules(root: Path, names: Collection[str], gitlinks: Collection[str]) -> Iterator[str]:
    """`update = none` is git's way to declare a submodule optional."""
    required = set(gitlinks)
    for file in (root / name for name in names if name.rpartition("/")[2] == ".gitmodules"):
        for section in re.split(r"(?m)^[ \t]*\[", _read(file)):
            pairs = (line.partition("=") for line in section.splitlines())
            settings = {key.strip().lower(): value.strip().strip('"') for key, _, value in pairs}
            if path := settings.get("path"):
                name = str(file.parent.relative_to(root) / path)
                (required.discard if settings.get("update") == "none" else required.add)(name)
    return (name for name in required if (root / name).is_dir() and not any((root / name).iterdir()))


def _lfs_pointers(root: Path, names: Collection[str]) -> Iterator[str]:
    for name in names:
        if (root / name).lstat().st_size < POINTER_BYTES_MAX and _POINTER.match(_read(root / name)):
            yield name


def _read(path: Path) -> str:
    if path.is_symlink():
        return ""
    with path.open("rb") as file:
        return file.read(SETTINGS_BYTES_MAX).decode(errors="surrogateescape")
