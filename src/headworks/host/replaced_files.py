"""Keeps the files that remote changes replace or remove, and restores those that a rollback needs.

Each change has one archive. The index lists the files of recent configurations, and the archive of each removed one.

Written by `cli/remote/working_copy.py`, and read by `system/api/deployment/file_rollback.py`.
"""

import os
import shutil
import tarfile
from collections.abc import Collection, Mapping
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from headworks.errors import Refused
from headworks.foundation import files
from headworks.foundation.json_files import read_json
from headworks.home import Layout
from headworks.native.accounts import effective_uid
from headworks.native.files import set_owner

ARCHIVES_MAX = 20
ARCHIVES_BYTES_MAX = 256 << 20
CONFIGS_MAX = 20  # more than `hw rollback` retains


class _RemovedFile(msgspec.Struct, frozen=True):
    archive: str
    version: str


class _FileIndex(msgspec.Struct):
    configs: dict[str, list[str]] = {}  # file names by digest, oldest first
    removed: dict[str, _RemovedFile] = {}  # by absolute path


class ReplacedFiles:
    """The former files of the configuration directory `root`."""

    def __init__(self, home: Path, root: Path) -> None:
        self._root = root
        self._directory = home / Layout.REMOTE_CHANGES / "replaced"
        self._index_file = home / Layout.REMOTE_CHANGES / "replaced.index"

    def save(self, names: Collection[str]) -> Path | None:
        """Archive these files durably. Raises OSError."""
        if not names:
            return None
        self._directory.mkdir(exist_ok=True)
        files.sync(self._directory.parent)
        path = self._directory / f"{datetime.now(UTC):%Y%m%dT%H%M%S.%f}.tar"
        with files.replacing(path, durable=True) as file, tarfile.open(fileobj=file, mode="w") as archive:
            for name in names:
                archive.add(self._root / name, name, recursive=False)
        return path

    def record(self, configs: Mapping[str, Collection[str]], archive: Path | None, removed: Mapping[str, str]) -> None:
        """Store the file names of configurations and the versions of `removed` files, then delete old archives."""
        index = self._read_index()
        others = [item for item in index.configs.items() if item[0] not in configs]
        index.configs = dict([*others, *((digest, list(names)) for digest, names in configs.items())][-CONFIGS_MAX:])
        if archive is not None:
            for name, version in removed.items():
                index.removed[str(self._root / name)] = _RemovedFile(archive.name, version)
        needed = {str(self._root / name) for name in set[str]().union(*index.configs.values())}
        index.removed = {path: file for path, file in index.removed.items() if path in needed}
        files.replace(self._index_file, msgspec.json.encode(index), durable=True)
        if archive is not None:
            self._prune({archive.name, *(file.archive for file in index.removed.values())})

    def removed_versions(self) -> dict[str, str]:
        """The files that a rollback may have restored."""
        removed = self._read_index().removed
        inside = (path for path in removed if Path(path).is_relative_to(self._root))
        return {os.path.relpath(path, self._root): removed[path].version for path in inside}

    def restore(self, digest: str) -> None:
        """Put back the removed files of a configuration, without replacing any. Raises Refused."""
        index = self._read_index()
        missing: dict[str, list[str]] = {}
        for name in index.configs.get(digest, ()):
            if (file := index.removed.get(str(self._root / name))) and not os.path.lexists(self._root / name):
                missing.setdefault(file.archive, []).append(name)
        for archive_name, names in missing.items():
            try:
                with tarfile.open(self._directory / archive_name, "r:") as archive:
                    for name in names:
                        _extract(archive, archive.getmember(name), self._root / name)
            except (OSError, KeyError, tarfile.TarError) as error:
                hint = "revert the commit, and apply it"
                raise Refused(f"cannot restore the removed files of {self._root}: {error}", hint=hint) from None

    def _read_index(self) -> _FileIndex:
        return read_json(self._index_file, _FileIndex) or _FileIndex()

    def _prune(self, needed: Collection[str]) -> None:
        size_bytes = 0
        for count, path in enumerate(sorted(self._directory.iterdir(), reverse=True), 1):
            size_bytes += path.stat().st_size
            if (count > ARCHIVES_MAX or size_bytes > ARCHIVES_BYTES_MAX) and path.name not in needed:
                path.unlink()


def _extract(archive: tarfile.TarFile, member: tarfile.TarInfo, path: Path) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    if member.issym():
        path.symlink_to(member.linkname)
        files.sync(path.parent)
    elif source := archive.extractfile(member):
        with files.replacing(path, durable=True, mode=member.mode & 0o777) as file:
            shutil.copyfileobj(source, file)
            if effective_uid() == 0:
                set_owner(file.fileno(), member.uid, member.gid)
