"""Runs restic, version 0.14 or later. All methods raise Unavailable with its redacted error message."""

import copy
import json
import math
import os
import re
import select
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import batched
from pathlib import Path
from typing import IO, Any, NamedTuple

from headworks.errors import NotFound, Unavailable
from headworks.foundation.durations import span
from headworks.foundation.redact import Redactor
from headworks.host.processes import is_running
from headworks.native.files import read_at
from headworks.operations.backup.archive import NO_OUTPUT, Dump
from headworks.operations.backup.progress import Progress
from headworks.operations.offsite.catalog import SHORT_ID_CHARS

CONTACT_S_MAX = 45.0  # newer versions retry an unreachable store for 15 minutes
STALL_S_MAX = 1800.0  # without progress; long enough to upload the last packs over a slow link
RETRIES_MAX, RETRYING_S_MAX = 4, CONTACT_S_MAX  # the shorter limit once so many requests have failed
COMMAND_S_MAX = 6 * 3600.0
EXIT_TIMEOUT_S = 5.0
UNREADABLE_FILES = 3  # restic's exit status for a snapshot that lacks some files
MESSAGE_CHARS_MAX = 400
FORGET_BATCH_SIZE = 1000
REPORT_BYTES_MAX = 16 << 20  # of the errors that `restic check` prints
KEY, KEY_HINT = "RESTIC_PASSWORD", "RESTIC_KEY_HINT"
_NO_REPOSITORY = re.compile(
    "repository does not exist|unable to open config file.*(no such file|not exist|not found|NoSuchKey|NoSuchBucket)"
)
_MISSING_DATA = re.compile(r"blob \S+ not found|not found in (the )?(repository|index)")
_STACK_FRAME = re.compile(r"\t.*\.(go|s):\d+.*|(github\.com|golang\.org)/\S+|(main|runtime)\.\S+")


class WrongKey(Unavailable):
    """The repository exists, but the key does not open it."""


class RepositoryKey(NamedTuple):
    """A key of a repository. `is_current`: it is the one in use."""

    id: str
    created: str
    is_current: bool


class Upload(NamedTuple):
    """A new snapshot. `failed` has the error for each path that is missing from it."""

    snapshot: str
    size_bytes: int
    added_bytes: int
    failed: dict[str, str]


class Restic:
    """A repository. `directory` holds the cache and temporary files."""

    def __init__(
        self, env: Mapping[str, str], host: str, directory: Path, secrets: Sequence[str], options: Sequence[str] = ()
    ) -> None:
        restic_env = {"RESTIC_CACHE_DIR": f"{directory}/cache", "TMPDIR": str(directory), "RESTIC_PROGRESS_FPS": "0.5"}
        self._env, self._redact = restic_env | dict(env), Redactor(secrets)
        self.host, self.directory, self._options = host, directory, options
        self.inherited: tuple[int, ...] = ()  # locks that must last as long as restic runs
        self.tags: tuple[str, ...] = ()  # for every new snapshot
        self.added_bytes = 0  # before compression, in versions that do not report the stored size

    @property
    def key(self) -> str:
        """The password in use."""
        return self._env.get(KEY, "")

    @property
    def local_path(self) -> Path | None:
        """The repository, if it is a directory."""
        path = Path(self._env["RESTIC_REPOSITORY"].removeprefix("local:"))
        return path if path.is_absolute() else None

    def with_key(self, key: str) -> Restic:
        """The same repository, opened with another password."""
        other = copy.copy(self)
        other._env = self._env | {KEY: key}
        return other

    def at(self, repository: str, host: str) -> Restic:
        """Another repository with the same key and credentials."""
        other = copy.copy(self)
        other.host, other._env = host, self._env | {"RESTIC_REPOSITORY": repository}
        return other

    def clear_cache(self) -> None:
        """Delete the local copies of the repository's metadata."""
        shutil.rmtree(self.directory / "cache", ignore_errors=True)

    def contact(self) -> None:
        """Fail quickly if the repository is unreachable. Raises NotFound if it does not exist, and WrongKey."""
        try:
            self._run("--no-lock", "cat", "config", timeout_s=CONTACT_S_MAX)
        except Unavailable as error:
            if _NO_REPOSITORY.search(error.message):
                message = error.message.replace("cannot use", "cannot find", 1)
                raise NotFound(message, hint="check its address, and that its disk is mounted") from None
            raise

    def exists(self) -> bool:
        """Like `contact`, but returns whether the repository has been created."""
        try:
            self.contact()
        except NotFound:
            return False
        return True

    def create(self) -> None:
        """Create the repository."""
        self._run("init", timeout_s=4 * CONTACT_S_MAX)

    def snapshots(self) -> list[dict[str, Any]]:
        """The snapshots of this host."""
        listed = self._run("--no-lock", "snapshots", "--json", f"--host={self.host}", timeout_s=STALL_S_MAX)
        return json.loads(listed) or []

    def unlock(self, *, has_waited: bool) -> bool:
        """Remove stale locks. Returns False if that must wait until they are 30 minutes old.

        restic tests a younger lock of this machine by sending SIGHUP to its PID, which another process may have now.
        """
        for lock in () if has_waited else self._run("--no-lock", "list", "locks", timeout_s=STALL_S_MAX).split():
            owner = _message(b"".join(self._run("--no-lock", "cat", "lock", lock.decode()).splitlines()))
            if owner.get("hostname") == socket.gethostname() and is_running(owner.get("pid", 0)):
                return False
        self._run("unlock", timeout_s=STALL_S_MAX)
        return True

    def forget(self, snapshots: Sequence[str]) -> None:
        """Delete snapshots. Their data stays until `prune`. Some versions report success if the store refuses."""
        for batch in batched(snapshots, FORGET_BATCH_SIZE):
            self._run("forget", "--quiet", *batch)
        if snapshots and (remaining := self._listed("snapshots") & {id[:SHORT_ID_CHARS] for id in snapshots}):
            raise Unavailable(f"the repository has refused to delete {len(remaining)} of {len(snapshots)} snapshots")

    def list_keys(self) -> list[RepositoryKey]:
        """All keys."""
        listed = json.loads(self._run("--no-lock", "key", "list", "--json", timeout_s=4 * CONTACT_S_MAX))
        return [RepositoryKey(key["id"], key["created"], key["current"]) for key in listed]

    def add_key(self, key: str) -> None:
        """Let another password open the repository. On stdin, unlike in a file, it keeps its spaces."""
        with tempfile.TemporaryFile(dir=self.directory, buffering=0) as line:
            line.write(f"{key}\n".encode())
            line.seek(0)
            self._run("key", "add", timeout_s=4 * CONTACT_S_MAX, stdin=line)

    def remove_key(self, id: str) -> None:
        """Remove a key other than the current one."""
        self._run("key", "remove", id, timeout_s=4 * CONTACT_S_MAX)

    def check(self, read_bytes: float = 0) -> str:
        """Verify the structure, and a random sample of the data. Returns the errors, or an empty string."""
        options = ["--with-cache"]
        if read_bytes:
            options = [
                "--read-data" if math.isinf(read_bytes) else f"--read-data-subset={math.ceil(read_bytes / 1024)}K"
            ]
        with tempfile.TemporaryFile(dir=self.directory) as output:
            with self._spawn("--no-lock", "check", "--quiet", *options, stdout=output, stderr=output) as (process, _):
                try:
                    if not process.wait(COMMAND_S_MAX):
                        return ""
                except subprocess.TimeoutExpired:
                    raise self._failure("check", output, f"no result within {span(COMMAND_S_MAX)}") from None
            failure = self._failure("check", output)
            if "repository having size 0" in failure.message:  # there is nothing to sample
                return ""
            if not re.search("contains errors|returned errors", failure.message):
                raise failure
            return self._redact(read_at(output.fileno(), REPORT_BYTES_MAX, 0).decode(errors="replace"))

    def is_indexed(self, snapshots: Sequence[str]) -> bool:
        """Whether the index has all data of these snapshots."""
        try:
            self._run("--no-lock", "stats", "--mode=raw-data", *snapshots)
        except Unavailable as error:
            if _MISSING_DATA.search(error.message):
                return False
            raise
        return True

    def existing_packs(self, packs: Collection[str]) -> list[str]:
        """Those of the packs that the repository has."""
        listed = self._listed("packs") if packs else ()
        return [pack for pack in packs if pack[:SHORT_ID_CHARS] in listed]

    def rebuild_index(self) -> None:
        """Make the index match the packs that exist."""
        self._run("rebuild-index", "--quiet")

    def salvage(self, packs: Sequence[str]) -> bool:
        """Replace corrupt packs with their intact content. Returns False if this version of restic cannot."""
        version = re.search(rb"(\d+)\.(\d+)", self._run("version"))
        if version is None or (int(version[1]), int(version[2])) < (0, 17):
            return False
        with tempfile.TemporaryDirectory(dir=self.directory) as directory:  # restic leaves copies of the packs there
            self._run("repair", "packs", *packs, cwd=directory)
        return True

    def _listed(self, kind: str) -> set[str]:
        listed = self._run("--no-lock", "list", kind, timeout_s=STALL_S_MAX)
        return {id[:SHORT_ID_CHARS] for id in listed.decode().split()}

    def prune(self) -> None:
        """Delete the data that no snapshot uses."""
        self._run("prune", "--quiet")

    def restore(self, snapshot: str, target: Path, progress: Progress, trees: Collection[str] = ()) -> None:
        """Write a snapshot, or only these paths. Reading takes no lock, so a stale one cannot prevent a recovery."""
        options = [f"--target={target}", *("--include=/" + re.sub(r"[*?[\\]", "?", tree) for tree in sorted(trees))]
        with self._spawn("--no-lock", "restore", "--json", snapshot, *options) as (process, stderr):
            self._follow(process, stderr, progress, stall_s=COMMAND_S_MAX)  # older versions report no progress
            if process.wait():
                raise self._failure("restore", stderr)

    def upload(self, root: Path, paths: Sequence[str], tags: Sequence[str], parent: str, progress: Progress) -> Upload:
        """Store files and directory trees. Those that are unchanged since the snapshot `parent` are not read."""
        with tempfile.TemporaryFile(dir=self.directory) as listing:
            listing.write(b"".join(os.fsencode(path) + b"\0" for path in paths))
            listing.seek(0)
            options = ("--files-from-raw=-", f"--parent={parent}" if parent else "--force")
            with self._spawn(*self._backup(tags), *options, cwd=root, stdin=listing) as (process, stderr):
                return self._result(process, stderr, self._follow(process, stderr, progress))

    def upload_output(self, name: str, dump: Dump, tags: Sequence[str], progress: Progress) -> Upload | str:
        """Store the output of a dump command as one file. Returns the reason if the command fails."""
        options = ("--stdin", f"--stdin-filename={name}", "--force")
        with (
            self._spawn(*self._backup(tags), *options, stdin=subprocess.PIPE) as (process, stderr),
            ThreadPoolExecutor(1) as pool,
        ):
            assert process.stdin is not None
            summary = pool.submit(self._follow, process, stderr, progress)
            with process.stdin:
                problem = dump(process.stdin)
            try:
                upload = self._result(process, stderr, summary.result())
            except Unavailable as error:
                if problem or "no data read" in error.message or "snapshot is empty" in error.message:
                    return problem or NO_OUTPUT
                raise
        return problem or (upload if upload.size_bytes else NO_OUTPUT)

    def _backup(self, tags: Sequence[str]) -> list[str]:
        return ["backup", "--json", f"--host={self.host}", *(f"--tag={tag}" for tag in (*self.tags, *tags))]

    def _result(self, process: subprocess.Popen[bytes], stderr: IO[bytes], summary: dict[str, Any]) -> Upload:
        if process.wait() not in (0, UNREADABLE_FILES) or not summary.get("snapshot_id"):
            raise self._failure("backup", stderr)
        stderr.seek(0)
        errors = (message for message in map(_message, stderr) if message.get("message_type") == "error")
        failed = {str(error.get("item")): _error_text(error) for error in errors}
        added = summary.get("data_added_packed", summary["data_added"])
        self.added_bytes += added
        return Upload(summary["snapshot_id"], summary["total_bytes_processed"], added, failed)

    def _follow(
        self, process: subprocess.Popen[bytes], stderr: IO[bytes], progress: Progress, stall_s: float = STALL_S_MAX
    ) -> dict[str, Any]:
        """Read the status messages until the end of the output, and return the summary."""
        assert process.stdout is not None
        poll, pending, summary = select.poll(), b"", dict[str, Any]()
        poll.register(process.stdout, select.POLLIN)
        position, advanced_at, retries, read_bytes = (0, 0), time.monotonic(), 0, 0
        while time.monotonic() - advanced_at < (limit_s := RETRYING_S_MAX if retries >= RETRIES_MAX else stall_s):
            complaints = read_at(stderr.fileno(), 1 << 16, read_bytes)
            read_bytes += len(complaints)
            for line in (line for line in complaints.splitlines() if b"retrying" in line):
                if not retries:
                    progress.announce(f"restic: {self._redact(line.decode(errors='replace'))[:MESSAGE_CHARS_MAX]}")
                retries += 1
            if not poll.poll(1000):
                continue
            if not (data := os.read(process.stdout.fileno(), 1 << 16)):
                return summary
            *lines, pending = (pending + data).split(b"\n")
            for message in map(_message, lines):
                summary = message if message.get("message_type") == "summary" else summary
                current = message.get("bytes_done", message.get("bytes_restored", 0)), message.get("files_done", 0)
                if current > position:
                    position, advanced_at, retries = current, time.monotonic(), 0
                    progress.update(current[0], message.get("total_bytes", 0))
        process.kill()
        raise self._failure("", stderr, f"no progress for {span(limit_s)}")

    def _run(self, *arguments: str, timeout_s: float = COMMAND_S_MAX, **options: Any) -> bytes:
        verb = next(word for word in arguments if not word.startswith("-"))
        with self._spawn(*arguments, **options) as (process, stderr):
            try:
                output = process.communicate(timeout=timeout_s)[0]
            except subprocess.TimeoutExpired:
                raise self._failure(verb, stderr, f"no result within {span(timeout_s)}") from None
            if process.returncode:
                raise self._failure(verb, stderr)
        return output

    @contextmanager
    def _spawn(self, *arguments: str, **options: Any) -> Iterator[tuple[subprocess.Popen[bytes], IO[bytes]]]:
        with tempfile.TemporaryFile(dir=self.directory) as stderr:
            try:
                streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": stderr}
                options = {"cwd": "/", "pass_fds": self.inherited, **streams, **options}
                process = subprocess.Popen(["restic", *self._options, *arguments], env=self._env, **options)
            except OSError as error:
                hint = "run `hw up DIRECTORY` to install it"
                raise Unavailable(f"cannot start restic: {error.strerror}", hint=hint) from None
            with process:
                try:
                    yield process, stderr
                finally:
                    process.send_signal(signal.SIGINT)  # lets it remove its lock
                    with suppress(subprocess.TimeoutExpired):
                        process.wait(EXIT_TIMEOUT_S)
                    process.kill()

    def _failure(self, verb: str, stderr: IO[bytes], cause: str = "") -> Unavailable:
        stderr.seek(max(0, os.fstat(stderr.fileno()).st_size - (1 << 16)))
        lines = (_error_text(_message(line)) or line.decode(errors="replace") for line in stderr.read().splitlines())
        reasons = dict.fromkeys(line for line in lines if not _STACK_FRAME.fullmatch(line))
        text = " ".join(self._redact(" ".join(reasons)).split()).partition("Is there a repository")[0]
        details = "; ".join(filter(None, (cause, _shortened(text.strip().removeprefix("Fatal: ")))))
        subject = "use the repository" if verb in ("", "cat", "snapshots") else f"run `restic {verb}`"
        kind = WrongKey if "wrong password or no key found" in details else Unavailable
        return kind(f"cannot {subject}: {details or 'restic was killed'}")


def _shortened(text: str) -> str:
    """The cause is usually at the beginning, and the consequence at the end."""
    half = MESSAGE_CHARS_MAX * 3 // 4
    return text if len(text) <= 2 * half else f"{text[:half]} … {text[-half:]}"


def _message(line: bytes) -> dict[str, Any]:
    with suppress(ValueError):
        if isinstance(message := json.loads(line[line.find(b"{") :]), dict):
            return message
    return {}


def _error_text(message: dict[str, Any]) -> str:
    error = message.get("error")
    text = error.get("message") if isinstance(error, dict) else error
    return str(text or message.get("message") or ("restic cannot read it" if "error" in message else ""))
