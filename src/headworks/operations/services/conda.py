"""Downloads packages from a conda channel, and runs a checksum-pinned micromamba to resolve and unpack them.

An offline package directory is an ordinary channel, so conda-forge, mirrors and directories share one code path.
"""

import hashlib
import json
import os
import re
import subprocess
import tarfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import cached_property
from pathlib import Path
from typing import Any
from urllib.parse import unquote_to_bytes, urlsplit

from headworks.config.recipes.architecture import SUBDIRS, architecture
from headworks.errors import Refused, Unavailable
from headworks.foundation import files
from headworks.foundation.outbound import DIRECT, Outbound
from headworks.foundation.sizes import size
from headworks.operations.services.tested_versions import with_tested_versions
lazy from headworks.foundation.http_session import open_url

SOURCE_VARIABLE = "HEADWORKS_PACKAGES"
DEFAULT_CHANNEL = "https://conda.anaconda.org/conda-forge"
MICROMAMBA_FILE = "micromamba-2.9.0-0.tar.bz2"
MICROMAMBA = {
    "linux-64": {"size": 6988090, "sha256": "8761c382127e6363bd9e0a2451aa3ef90d071a79133f736e2f759a3bf13040dd"},
    "linux-aarch64": {"size": 8375287, "sha256": "e705ffeed90ce0659eb546e4b1e1028c9eaf0bc9cc854867b19ac5ce0ba5852f"},
}
PORTABLE_GLIBC = "2.28"  # packages fetched for other machines run on Debian 10 and RHEL 8
READ_TIMEOUT_S = 60
MICROMAMBA_TIMEOUT_S = 1800
PROGRESS_INTERVAL_S = 2.0
CHUNK_BYTES = 1 << 16
EXCERPT_CHARACTERS_MAX = 600
_NO_MATCH = "no matching version is available"
_PACKAGE_PATH = re.compile(r"[\w-]+/\w[\w.+!-]*")

Progress = Callable[[str], None]
PackageRecord = dict[str, Any]  # an entry of repodata.json


def configured_source(variable: str = SOURCE_VARIABLE, default: str = DEFAULT_CHANNEL) -> str:
    """The channel's URL or absolute directory. Raises Refused."""
    source = os.environ.get(variable) or default
    if "://" not in source:
        return os.path.abspath(source)
    if not re.fullmatch(r"https?://[^@\s?#]+", source):
        hint = "set it to a directory, or to an HTTP(S) URL without credentials"
        raise Refused(f"{variable} is not a valid package source", hint=hint)
    return source.rstrip("/")


def native_subdir() -> str:
    """The channel's name for this machine's architecture. Raises Unavailable."""
    if architecture() not in SUBDIRS:
        raise Unavailable("conda packages require x86-64 or aarch64 with glibc", hint="use the system's packages")
    return SUBDIRS[architecture()]


class CondaChannel:
    """A package source. Methods raise Unavailable or OSError, and keep their temporary files in `scratch`."""

    def __init__(self, source: str, scratch: Path, progress: Progress, outbound: Outbound = DIRECT) -> None:
        self._outbound = outbound
        self._url = source if "://" in source else Path(source).as_uri()
        self._scratch, self._progress = scratch, progress
        self._downloads = scratch / "downloads"

    def resolve(self, packages: Sequence[str], subdir: str = "") -> list[PackageRecord]:
        """The newest matching packages and their dependencies, for this machine or for any machine of `subdir`."""
        options = ["--dry-run", "--json", "--platform", subdir or native_subdir(), "--channel", self._url]
        variables = {"CONDA_OVERRIDE_GLIBC": PORTABLE_GLIBC} if subdir else {}
        output = self._create(self._scratch / "unused", [*options, *packages], variables)
        try:
            records: list[PackageRecord] = json.loads(output)["actions"]["LINK"]
        except ValueError, KeyError:
            raise Unavailable(_explanation(output, ""), hint="check the package names") from None
        return records

    def resolve_tested(
        self, packages: Sequence[str], subdir: str = "", *, has_data: bool = False
    ) -> list[PackageRecord]:
        """Like `resolve`, but prefer the tested versions, which an offline directory or an architecture may lack."""
        preferred = with_tested_versions(packages, has_data=has_data)
        try:
            return self.resolve(preferred, subdir)
        except Unavailable as error:
            if preferred == list(packages) or not error.message.startswith(_NO_MATCH):
                raise
        records = self.resolve(packages, subdir)
        tested = " ".join(package for package in preferred if package not in packages)
        self._progress(f"warning: the tested version {tested} is unavailable; using the newest matching version")
        return records

    def unpack(self, records: list[PackageRecord], staging: Path, prefix: Path) -> None:
        """Create an environment in `staging` that works once it is renamed to `prefix`."""
        self._download(records, self._downloads)
        self._progress(f"unpacking {len(records)} packages")
        explicit = self._scratch / "explicit.txt"
        urls = [(self._downloads / _path(record)).as_uri() for record in records]
        files.replace(explicit, "\n".join(["@EXPLICIT", *urls]).encode(), durable=False)
        self._create(staging, ["--quiet", "--offline", "--relocate-prefix", str(prefix), "--file", str(explicit)], {})

    def export(self, packages: Sequence[str], subdir: str, directory: Path) -> list[PackageRecord]:
        """Add packages and micromamba to an offline package directory. Its index lists only complete files."""
        records = self.resolve_tested(packages, subdir)
        self._download([_micromamba_record(subdir), *records], directory)
        for name in ("noarch", subdir):
            _extend_index(directory / name, [record for record in records if record["subdir"] == name])
        return records

    @cached_property
    def _micromamba(self) -> Path:
        record, executable = _micromamba_record(native_subdir()), self._scratch / "micromamba"
        self._progress("fetching micromamba and the package index")
        self._download([record], self._downloads)
        with tarfile.open(self._downloads / _path(record), "r|bz2") as archive:
            content = archive.extractfile(next(member for member in archive if member.name == "bin/micromamba"))
            assert content is not None
            files.replace(executable, content.read(), durable=False, mode=0o700)
        return executable

    def _create(self, prefix: Path, arguments: list[str], variables: dict[str, str]) -> str:
        """Run `micromamba create`, isolated from the user's conda settings and caches."""
        command = [str(self._micromamba), "create", "--yes", "--no-rc", "--override-channels", "--prefix", str(prefix)]
        command += ["--root-prefix", str(self._scratch / "root")]
        env = {name: value for name, value in os.environ.items() if not name.startswith(("CONDA", "MAMBA", "XDG_"))}
        env |= self._outbound.variables(env, self._scratch)
        if certificates := env.get("SSL_CERT_FILE"):
            command += ["--ssl-verify", os.path.abspath(certificates)]
        try:
            result = subprocess.run(
                [*command, *arguments],
                env={**env, **variables, "HOME": str(self._scratch)},
                cwd=self._scratch,  # after `sudo hw`, the platform's user may have no access to the current directory
                stdin=subprocess.DEVNULL,
                capture_output=True,
                errors="replace",
                umask=0o022,  # a service may run as another user
                timeout=MICROMAMBA_TIMEOUT_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise Unavailable("micromamba timed out", hint="check the network connection") from None
        if result.returncode:
            problem, hint = _explanation(result.stdout, result.stderr), "check the package source"
            if re.search("write failed|no space left", problem, re.IGNORECASE):
                hint = f"the disk of {self._scratch.parent} may be too full to unpack the packages; free some space"
            raise Unavailable(problem, hint=hint)
        return result.stdout

    def _download(self, records: list[PackageRecord], directory: Path) -> None:
        missing = [record for record in records if not is_intact(directory / _path(record), record)]
        total, received, reported_at = sum(record["size"] for record in missing), 0, time.monotonic()

        def advance(count: int) -> None:
            nonlocal received, reported_at
            received += count
            if received == total or time.monotonic() - reported_at >= PROGRESS_INTERVAL_S:
                self._progress(f"  {size(received)} of {size(total)}")
                reported_at = time.monotonic()

        if len(missing) > 1:
            self._progress(f"fetching {len(missing)} packages")
        durable = not directory.is_relative_to(self._scratch)
        for record in missing:
            url, target = f"{self._url}/{_path(record)}", directory / _path(record)
            try:
                download_file(url, record, target, advance, durable=durable, outbound=self._outbound)
            except (OSError, Unavailable, ValueError) as error:
                raise Unavailable(f"cannot fetch {record['fn']} ({failure_reason(error)})") from None


def download_file(
    url: str, record: PackageRecord, target: Path, advance: Callable[[int], None], *, durable: bool, outbound: Outbound
) -> None:
    """Create `target` only if the content has the record's checksum. Raises OSError, Unavailable or ValueError."""
    target.parent.mkdir(parents=True, exist_ok=True)
    digest, remaining = hashlib.sha256(), record["size"]
    with (
        _reader(url, outbound) as read,
        files.replacing(target, durable=durable, mode=0o644) as file,
    ):
        while chunk := read(min(CHUNK_BYTES, remaining)):
            file.write(chunk)
            digest.update(chunk)
            remaining -= len(chunk)
            advance(len(chunk))
        if digest.hexdigest() != record.get("sha256"):
            raise ValueError("the file is truncated" if remaining else "SHA-256 checksum mismatch")


def failure_reason(error: Exception) -> str:
    """The text of an error from `download_file`."""
    return error.message if isinstance(error, Unavailable) else str(error)


@contextmanager
def _reader(url: str, outbound: Outbound) -> Iterator[Callable[[int], bytes]]:
    if url.startswith("file:"):
        with open(unquote_to_bytes(urlsplit(url).path), "rb") as file:
            yield file.read
        return
    with open_url(url, READ_TIMEOUT_S, outbound) as response:
        if response.status >= 300:
            raise Unavailable(response.status_text)
        yield response.read


def _micromamba_record(subdir: str) -> PackageRecord:
    return {"subdir": subdir, "fn": MICROMAMBA_FILE, **MICROMAMBA[subdir]}


def _path(record: PackageRecord) -> str:
    path = f"{record['subdir']}/{record['fn']}"
    if not _PACKAGE_PATH.fullmatch(path):
        raise Unavailable(f"the package index has the invalid file name {path!r}", hint="check the package source")
    return path


def is_intact(path: Path, record: PackageRecord) -> bool:
    """Whether a file exists and has the record's checksum."""
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest() == record.get("sha256")


def _extend_index(directory: Path, records: list[PackageRecord]) -> None:
    directory.mkdir(exist_ok=True)
    path = directory / "repodata.json"
    try:
        index: Any = json.loads(path.read_bytes()) if path.exists() else {"info": {"subdir": directory.name}}
    except ValueError:
        raise Unavailable(f"{path} is corrupt", hint="delete it") from None
    for record in records:
        section = index.setdefault("packages.conda" if record["fn"].endswith(".conda") else "packages", {})
        section[record["fn"]] = {key: value for key, value in record.items() if key not in ("url", "channel")}
    files.replace(path, json.dumps(index).encode(), durable=True, mode=0o644)


def _explanation(stdout: str, stderr: str) -> str:
    try:
        report = json.loads(stdout)
        if problems := report.get("solver_problems"):
            return f"{_NO_MATCH} ({problems[0]})"
        text = "; ".join(entry["message"] for entry in report["log_history"])
    except ValueError, KeyError:
        text = ""
    return " ".join((text or stderr or stdout).split())[-EXCERPT_CHARACTERS_MAX:] or "micromamba failed"
