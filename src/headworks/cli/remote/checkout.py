"""Answers the server's requests for local files and their Git history. Only paths on the command line are sent."""

import hashlib
import json
import os
import re
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import IO, Any

from headworks.cli.remote.address import client_path
from headworks.cli.remote.protocol import CHUNK_BYTES, UPLOAD_BYTES_MAX
from headworks.cli.remote.windows_checkout import TrackedFile, add_for_linux, tracked_files
from headworks.client.change_origin import git_revision
from headworks.client.find_home import file_above
from headworks.config.reading.locate import file_of
from headworks.errors import Error, NotFound, Refused
from headworks.foundation.files import replace
from headworks.host.releases.completeness import missing_content
from headworks.host.releases.ignored_files import ignored_paths, is_in_work_tree
from headworks.native.paths import HAS_MODE_BITS

CONFIG_COMMANDS = ("plan", "apply", "up", "validate")
FILE_COMMANDS = ("deploy", "topic", "service", "secret", "access", "store", "stage")
FILES_MAX = 50_000
IGNORED_SHOWN_MAX = 5
SUBMODULE = ". 160000"
SPARSE = "S "
SIDECARS = ("", ".sha256", ".sig")
_KEEPS_IGNORED = re.compile(rb"^skip_ignored: *false\b", re.MULTILINE | re.IGNORECASE)
Reply = dict[str, Any]


class LocalFiles:
    """The files of one command line."""

    def __init__(self, arguments: list[str]) -> None:
        self._command = arguments[0]
        self._named = {*arguments[1:], *(re.sub(r"^--[\w-]+=|^-\w*?f", "", word) for word in arguments[1:])}
        self._directory: Path | None = None  # the source of the Git history
        self._sent: Path | None = None

    def respond(self, request: Reply, write: Callable[[bytes], object]) -> None:
        """Write a line of JSON, followed by `size` bytes."""
        try:
            with tempfile.TemporaryFile() as body:
                reply = self._reply(request, body)
                write(json.dumps({**reply, "size": body.tell()}).encode() + b"\n")
                body.seek(0)
                while chunk := body.read(CHUNK_BYTES):
                    write(chunk)
        except (Error, OSError) as error:
            failure = error if isinstance(error, Error) else _file_error(error)
            write(json.dumps({"error": failure.to_dict()}).encode() + b"\n")

    def _reply(self, request: Reply, body: IO[bytes]) -> Reply:
        kind, paths = request["kind"], request.get("paths", ())
        if not self._named.issuperset(filter(None, paths)):
            raise Refused("cannot send a file that is not on the command line")
        if kind == "history" and self._directory is not None:
            return _history(self._directory, request["commit"], request["blobs"])
        if kind == "omitted" and self._sent is not None:
            return {"names": _omitted(self._sent, request["names"])}
        if kind == "config" and self._command in CONFIG_COMMANDS:
            directory, layers = _layers(paths[0], paths[1:])
            return {"layers": layers, **self._pack(directory, request["excluded"], body, layers)}
        if kind == "app" and self._command == "deploy" and paths[0]:
            if os.path.isdir(paths[0]):
                return self._pack(Path(paths[0]), request["excluded"], body)
            sidecars = [suffix for suffix in SIDECARS[1:] if os.path.isfile(paths[0] + suffix)]
            return {"sidecars": sidecars, **self._origin(Path(paths[0]))}
        if kind == "file" and self._command in FILE_COMMANDS and request["suffix"] in SIDECARS:
            with open(paths[0] + request["suffix"], "rb") as file:
                while chunk := file.read(CHUNK_BYTES):
                    _check_size(paths[0], body.tell() + len(chunk), 1)
                    body.write(chunk)
            return {}
        raise Refused("cannot serve the server's request", hint="install the same version on both machines")

    def _pack(self, directory: Path, excluded: list[str], body: IO[bytes], layers: Collection[str] = ()) -> Reply:
        ignored = _ignored(directory)
        names = dict.fromkeys(layers)
        size_bytes = 0
        for name in _walk(directory, excluded, set(ignored)):
            names[name] = None
            size_bytes += (directory / name).lstat().st_size
            _check_size(str(directory), size_bytes, len(names))
        _check_complete(directory, names)
        self._sent = directory
        with tarfile.open(fileobj=body, mode="w") as archive:
            _add_files(archive, directory, names)
            private = [member.name for member in archive.getmembers() if member.isfile() and not member.mode & 0o044]
        omitted = [name for name in ignored if not _is_excluded(directory / name, excluded)]
        return {"ignored": omitted[:IGNORED_SHOWN_MAX], "private": private, **self._origin(directory)}

    def _origin(self, source: Path) -> Reply:
        """An archive or a directory of build output has the history of the working directory."""
        revision = git_revision(source) if source.is_dir() else None
        is_built = not source.is_dir() or (revision is None and source.resolve().is_relative_to(Path.cwd()))
        self._directory = Path.cwd() if is_built else source
        if is_built and (revision := git_revision(self._directory)):
            revision["files"] = [name for name in revision["files"] if not Path(name).name.startswith(source.name)]
            revision["dirty"] = bool(revision["files"])
        return {
            "checkout": _checkout_id(self._directory if revision or not source.is_dir() else source),
            "git": revision,
        }


def _add_files(archive: tarfile.TarFile, directory: Path, names: Collection[str]) -> None:
    if HAS_MODE_BITS:
        for name in names:
            archive.add(directory / name, name, recursive=False)
        return
    tracked = tracked_files(_git(directory, "ls-files", "-z", "--stage", "--eol") or "")
    for name in names:
        add_for_linux(archive, directory / name, name, tracked.get(name, TrackedFile()))


def _file_error(error: OSError) -> Error:
    if isinstance(error, FileNotFoundError):
        return NotFound(f"cannot find {error.filename}", hint="check the path on this machine")
    return Refused(f"cannot send {error.filename or 'the files'}: {str(error.strerror or error).lower()}")


def _check_size(path: str, size_bytes: int, files: int) -> None:
    if size_bytes > UPLOAD_BYTES_MAX or files > FILES_MAX:
        limit = f"{UPLOAD_BYTES_MAX >> 30} GiB or {FILES_MAX} files"
        raise Refused(f"cannot send {path}: it exceeds {limit}", hint="list data in .gitignore, or pipe a file to `-`")


def _layers(path: str | None, overlays: list[str]) -> tuple[Path, list[str]]:
    """The directory of the configuration, and its files relative to that."""
    base = file_of(path) if path else file_above(Path.cwd())
    if base is None:
        hint = "specify a file or directory"
        raise NotFound("cannot find a platform.yaml in this directory or its parents", hint=hint)
    files = [Path(os.path.abspath(file)) for file in (base, *map(file_of, overlays))]
    directory = files[0].parent
    for file in files:
        if not file.is_relative_to(directory) or not file.is_file():
            raise Refused(f"cannot send {file}: it is not a file in {directory}", hint="only that directory is sent")
    return directory, [file.relative_to(directory).as_posix() for file in dict.fromkeys(files)]


def _ignored(directory: Path) -> list[str]:
    if any(_KEEPS_IGNORED.search(file.read_bytes()) for file in directory.glob("app.y*ml")):
        return []
    try:
        return ignored_paths(directory) if is_in_work_tree(directory) else []
    except Refused as error:
        raise Refused(error.message, hint="install Git, or repair the repository") from None


def _index(directory: Path, pattern: str) -> list[str]:
    """The tracked paths whose status tag and mode match."""
    entries = (_git(directory, "ls-files", "-z", "-t", "--stage") or "").split("\0")
    return [entry.partition("\t")[2] for entry in entries if re.match(pattern, entry)]


def _check_complete(directory: Path, names: Collection[str]) -> None:
    """The server would take missing content for a deletion. `.gitmodules` may be above the directory."""
    prefix = (_git(directory, "rev-parse", "--show-prefix") or "").removesuffix("\n")
    top = Path(os.path.normpath(directory.resolve() / ("../" * prefix.count("/"))))
    required = [name for name in _index(directory, SUBMODULE) if not _is_optional(top, prefix + name)]
    problems = list(missing_content(directory, [name for name in names if (directory / name).is_file()], required))
    if sparse := [name for name in _index(directory, SPARSE) if not os.path.lexists(directory / name)]:
        problems.append((f"the sparse checkout lacks {sparse[0]}", "git sparse-checkout disable"))
    for problem, command in problems:
        raise Refused(f"cannot send {directory}: {problem}", hint=f"run `{command}`", code="incomplete_source")


def _is_optional(top: Path, submodule: str) -> bool:
    settings = (_git(top, "config", "--file", ".gitmodules", "--list") or "").splitlines()
    sections = (line.removesuffix(".update=none") for line in settings if line.endswith(".update=none"))
    return any(f"{section}.path={submodule}" in settings for section in sections)


def _omitted(directory: Path, names: list[str]) -> list[str]:
    """The files that were not deleted, but are ignored or belong to an optional submodule."""
    if not is_in_work_tree(directory) or _git(directory, "check-ignore", "."):  # build output is sent whole
        return []
    empty = tuple(f"{name}/" for name in _index(directory, SUBMODULE) if not (directory / name / ".git").exists())
    linked = {name for name in names if any((directory / parent).is_symlink() for parent in Path(name).parents[:-1])}
    paths = b"".join(os.fsencode(f"./{name}\0") for name in names if name not in linked)  # Git rejects the others
    ignored = set((_git(directory, "check-ignore", "--no-index", "-z", "--stdin", stdin=paths) or "").split("\0"))
    return [name for name in names if f"./{name}" in ignored or name in linked or name.startswith(empty)]


def _is_excluded(path: Path, excluded: list[str]) -> bool:
    return path.name in excluded or os.path.exists(path / "pyvenv.cfg")


def _walk(directory: Path, excluded: list[str], ignored: set[str]) -> Iterator[str]:
    pending = [directory]
    while pending:
        for path in sorted(pending.pop().iterdir()):
            name = path.relative_to(directory).as_posix()
            if name in ignored or _is_excluded(path, excluded):
                continue
            if path.is_symlink() or path.is_file():
                yield name
            elif path.is_dir():
                yield name
                pending.append(path)


def _checkout_id(directory: Path) -> str:
    """The checkout's ID has a random part, because CI machines share their names and paths."""
    seed = os.urandom(16)
    path = Path(client_path("id"))
    with suppress(OSError):
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        if not path.exists():
            replace(path, seed, durable=True, shared=True)
        seed = path.read_bytes()
    identity = repr((seed, directory.resolve(), directory.stat().st_ino))
    return hashlib.sha256(identity.encode()).hexdigest()[:32]


def _history(directory: Path, commit: str, blobs: list[str]) -> Reply:
    """How HEAD relates to a commit, and which of these file versions are in its history."""
    reply: Reply = {"shallow": _git(directory, "rev-parse", "--is-shallow-repository") == "true\n"}
    if re.fullmatch(r"[0-9a-f]{7,64}", commit):
        headers = (_git(directory, "cat-file", "commit", "HEAD") or "").partition("\n\n")[0]
        is_parent = f"\nparent {commit}" in headers  # also in a clone of depth 1
        reply["contains"] = is_parent or _git(directory, "merge-base", "--is-ancestor", commit, "HEAD") is not None
        reply["behind"] = not reply["contains"] and _git(directory, "merge-base", "--is-ancestor", "HEAD", commit) == ""
    known = _blobs_since(directory, commit if reply.get("contains") else "") if blobs else set()
    reply["blobs"] = list(known.intersection(blobs))
    return reply


def _blobs_since(directory: Path, commit: str) -> set[str]:
    """Older versions do not count, because a return to one of them is a new change."""
    tree = _git(directory, "ls-tree", "-r", commit) if commit else None
    if tree is None:
        objects = _git(directory, "rev-list", "--objects", "--full-history", "HEAD", "--", ".")
        return {line.partition(" ")[0] for line in (objects or "").splitlines()}
    options = ("--raw", "-m", "--no-abbrev", "--no-color", "--full-history", "--format=")
    changes = _git(directory, "log", *options, f"{commit}..HEAD", "--", ".") or ""
    return {*re.findall(r"(?m)^\d+ blob (\w+)", tree), *re.findall(r"(?m)^:\d+ \d+ \w+ (\w+)", changes)}


def _git(directory: Path, *arguments: str, stdin: bytes = b"") -> str | None:
    if shutil.which("git") is None:
        return None
    command = ["git", *arguments]
    result = subprocess.run(command, cwd=directory, input=stdin, capture_output=True, check=False)
    return None if result.returncode else result.stdout.decode(errors="replace")
