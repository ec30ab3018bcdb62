"""Copies an app's source, a directory or an archive, into a release directory.

The copy has a `Manifest` with a digest of each file, from which the digests of the release and of each unit's files are
derived. Version control data, caches and virtual environments, which are not relocatable, are excluded.

Used by `operations/releases/preparation.py`. Read next: `entries.py`.
"""

import hashlib
import os
import stat
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Protocol

from headworks.errors import NotFound, Refused
from headworks.host.releases.archives import CHUNK_BYTES, open_archive
from headworks.host.releases.entries import CheckedEntries, SourceEntry
from headworks.model.escaping import escape
from headworks.native.files import open_descriptor, set_mode

NOT_SOURCE = frozenset({
    ".git", ".hg", ".svn", "__pycache__", ".pytest_cache", ".mypy_cache", ".ruff_cache", ".tox", ".nox", ".DS_Store",
})  # fmt: skip
ENVIRONMENT = "pyvenv.cfg"  # marks a virtual environment
APP_FILE = "app.yaml"
APP_FILES = (APP_FILE, "app.yml")
Manifest = Mapping[str, str]  # path → kind and digest of its content


class Content(Protocol):
    """Provides the content of entries."""

    def chunks(self, entry: SourceEntry) -> Iterator[bytes]: ...


def copy_source(source: Path, target: Path, without: Collection[Path] = ()) -> Manifest:
    """Copy or unpack a source into an empty directory. Raises Refused, before writing, for a forbidden entry.

    `without` lists paths to exclude, such as the platform's home. Their parents must be resolved.
    """
    if source.is_dir():
        checked, directory = CheckedEntries(str(source)), _Folder(source, without)
        for entry in directory.entries():
            checked.add(entry)
        checked.check_links()
        return _write(checked, directory, target, "")
    if not source.exists():
        raise NotFound(f"cannot find {source}", hint="specify an app directory or artifact")
    checked = CheckedEntries(source.name, source.stat().st_size)
    with open_archive(str(source), checked) as archive:
        for entry in archive.entries():
            checked.add(entry)
        top = checked.enclosing_directory(APP_FILES)
        checked.check_links(top)
        return _write(checked, archive, target, top)


def digest_of(manifest: Manifest, names: Collection[str] = (), *, but: Collection[str] = ()) -> str:
    """The digest of a source, or only of the files and directories in `names`, excluding the paths in `but`."""
    requested = [name.strip("/").removeprefix("./") for name in names]
    hasher = hashlib.sha256()
    for path in sorted(manifest):
        is_wanted = not requested or any(path == name or path.startswith(f"{name}/") for name in requested)
        if is_wanted and path not in but:
            hasher.update(f"{manifest[path]} {escape(path)}\0".encode())
    return hasher.hexdigest()


class _Folder:
    """The entries of a local directory."""

    def __init__(self, root: Path, excluded: Collection[Path]) -> None:
        self._root = root
        self._excluded = set(map(str, excluded))
        self._real_root = os.path.realpath(root)

    def entries(self) -> Iterator[SourceEntry]:
        pending = [""]
        while pending:
            prefix = pending.pop()
            with os.scandir(self._root / prefix) as children:
                for child in sorted(children, key=lambda child: child.name):
                    entry = self._entry(child, f"{prefix}{child.name}")
                    if entry is None:
                        continue
                    yield entry
                    if entry.kind == "folder":
                        pending.append(f"{entry.name}/")

    def _entry(self, child: os.DirEntry[str], name: str) -> SourceEntry | None:
        """None for excluded files."""
        if child.name in NOT_SOURCE or os.path.join(self._real_root, name) in self._excluded:
            return None
        status = child.stat(follow_symlinks=False)
        if stat.S_ISLNK(status.st_mode):
            return SourceEntry(name, "link", target=os.readlink(child.path))
        if stat.S_ISDIR(status.st_mode):
            return None if os.path.exists(os.path.join(child.path, ENVIRONMENT)) else SourceEntry(name, "folder")
        if not stat.S_ISREG(status.st_mode):
            return None  # a leftover socket or FIFO
        is_program = bool(status.st_mode & stat.S_IXUSR)
        return SourceEntry(name, "file", status.st_size, "", is_program, status.st_mtime, content=child.path)

    def chunks(self, entry: SourceEntry) -> Iterator[bytes]:
        with open(entry.content, "rb") as file:
            while data := file.read(CHUNK_BYTES):
                yield data


def _write(checked: CheckedEntries, content: Content, target: Path, top: str) -> Manifest:
    """Write the entries of a source, stripping the leading directory `top`."""
    manifest: dict[str, str] = {}
    for directory in checked.folders:
        if inner := directory.removeprefix(top) if directory.startswith(top) else "":
            (target / inner).mkdir(mode=0o755, exist_ok=True)
    for path, entry in checked.by_path.items():
        inner = path.removeprefix(top)
        try:
            manifest[inner] = _write_entry(entry, content, target, inner=inner, top=top)
        except OSError as error:
            problem = f"{escape(entry.name)}: {(error.strerror or 'unknown error').lower()}"
            raise Refused(f"cannot copy {checked.source}: {problem}", hint="running units are not affected") from error
    return manifest


def _write_entry(entry: SourceEntry, content: Content, target: Path, *, inner: str, top: str) -> str:
    """Write an entry at the path `inner` and return its manifest line. `top`: the stripped leading directory."""
    path = target / inner
    if entry.kind == "link":
        os.symlink(entry.target, path)
        return f"link {hashlib.sha256(os.fsencode(entry.target)).hexdigest()}"
    if entry.kind == "hard link":
        other = target / entry.target.removeprefix(top)
        os.link(other, path)
        with other.open("rb") as file:
            return f"{_mode(entry)} {hashlib.file_digest(file, 'sha256').hexdigest()}"
    written = hashlib.sha256()
    with open(open_descriptor(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        for chunk in content.chunks(entry):
            written.update(chunk)
            file.write(chunk)
        set_mode(file.fileno(), 0o755 if entry.is_program else 0o644)
    with suppress(OverflowError, ValueError, OSError):  # preserve mtimes for `make`, unless they are invalid
        os.utime(path, (entry.modified_at, entry.modified_at))
    return f"{_mode(entry)} {written.hexdigest()}"


def _mode(entry: SourceEntry) -> str:
    return "program" if entry.is_program else "file"
