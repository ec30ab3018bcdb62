"""Replaces several files of a directory in a way that can be undone without needing disk space."""

import os
import shutil
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from pathlib import Path

from headworks.foundation import files
from headworks.native.files import set_owner


class FileSwap:
    """Copies files from `source` to `target`. Call `finish` even if `install` fails."""

    def __init__(self, source: Path, target: Path) -> None:
        self._source = source
        self._target = target
        self._undo = ExitStack()
        self._temporary: list[Path] = []

    def install(self, directories: Iterable[str], written: Iterable[str], removed: Iterable[str]) -> None:
        """Write all new content durably, and only then rename it into place. Raises OSError."""
        created = [path for name in sorted(directories) if not (path := self._target / name).is_dir()]
        for path in created:
            path.mkdir()
            self._undo.callback(_remove_if_empty, path)
        replacements: dict[Path, Path | None] = {self._target / name: self._copy(name) for name in written}
        replacements |= dict.fromkeys(self._target / name for name in removed)
        for path, replacement in replacements.items():
            self._swap(path, replacement)
        for parent in {path.parent for path in (*created, *replacements)}:
            files.sync(parent)

    def finish(self, *, keep: bool) -> None:
        """Keep the new files, or restore the previous ones."""
        if not keep:
            self._undo.close()
        for path in self._temporary:
            files.remove(path)

    def _sibling(self, path: Path) -> Path:
        self._temporary.append(path.with_name(f".hw-{os.urandom(8).hex()}"))
        return self._temporary[-1]

    def _copy(self, name: str) -> Path:
        source, path = self._source / name, self._target / name
        copy = self._sibling(path)
        self._undo.callback(files.remove, copy)
        if source.is_symlink():
            copy.symlink_to(os.readlink(source))
            return copy
        copy.touch(0o600)
        shutil.copyfile(source, copy)
        mode = source.stat().st_mode & 0o777
        if path.is_file():  # the server decides who may read it
            status = path.stat()
            mode = status.st_mode & 0o666 | ((status.st_mode & 0o444) >> 2 if mode & 0o100 else 0)
            with suppress(PermissionError):
                set_owner(copy, status.st_uid, status.st_gid)
        copy.chmod(mode)
        files.sync(copy)
        return copy

    def _swap(self, path: Path, replacement: Path | None) -> None:
        if os.path.lexists(path):
            backup = self._sibling(path)
            try:
                os.link(path, backup, follow_symlinks=False)
            except OSError:  # another user's file, or a file system without hard links
                shutil.copy2(path, backup, follow_symlinks=False)
            self._undo.callback(backup.replace, path)
        else:
            self._undo.callback(files.remove, path)
        if replacement is None:
            path.unlink(missing_ok=True)
        else:
            replacement.replace(path)


def _remove_if_empty(directory: Path) -> None:
    with suppress(OSError):
        directory.rmdir()
