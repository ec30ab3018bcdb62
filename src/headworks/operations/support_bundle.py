"""Writes the support archive of `hw bundle`.

All content is text and passes through `foundation/redact.py`, which also removes the `env:` values of units. The
archive stays below 20 MB so that it can be emailed; an oversized part loses its beginning and is marked as truncated.
The command works in any state of the platform: a part that cannot be retrieved is replaced by the error.
"""

import io
import json
import os
import platform
import sys
import tarfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
lazy from importlib.metadata import distributions

import headworks
from headworks.client import Client
from headworks.client.find_home import not_running, shown_name
from headworks.client.store_file import stored_units
from headworks.config.known_secrets import load_redactor
from headworks.errors import Error, Refused
from headworks.foundation import files
from headworks.foundation.redact import Redactor, mask_variables
from headworks.home import Layout
from headworks.native import IS_LINUX
from headworks.native.accounts import effective_uid
from headworks.native.files import open_descriptor
from headworks.operations.doctor import CheckedPlatform
from headworks.operations.doctor.catalog import all_checks, examine
lazy from headworks.host import secret_fingerprints
lazy from headworks.host.output.files import directory_of, instances
lazy from headworks.host.output.lines import Line
lazy from headworks.host.output.reader import LogQuery, read_logs
lazy from headworks.names import run_number

TOTAL_BYTES_MAX = 18_000_000  # before compression
PART_BYTES_MAX = 2_000_000
LINE_CHARS_MAX = 4_000
LINES, EVENTS, UNITS_MAX = 300, 2_000, 2_000


def write_bundle(home: Path, file: str | None) -> Path:
    """Write the archive, by default to the current directory, and return its path."""
    if not home.is_dir():
        raise Refused(f"cannot create a bundle: directory {home} does not exist", hint=not_running(home).hint)
    name = f"headworks-{shown_name(home)}-{time.strftime('%Y%m%d-%H%M%S')}"
    path = Path(file or f"{name}.tar.gz")
    redact = load_redactor(home, stored_units(home), all_variables=True)
    try:
        descriptor = open_descriptor(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        with os.fdopen(descriptor, "wb") as out, tarfile.open(fileobj=out, mode="w:gz") as archive:
            remaining = TOTAL_BYTES_MAX
            for part, text in parts(home, redact):
                data = _keep_tail(redact(text).encode("utf-8", "replace"), min(PART_BYTES_MAX, remaining))
                remaining -= len(data)
                entry = tarfile.TarInfo(f"{name}/{part}")
                entry.size, entry.mtime, entry.mode = len(data), int(time.time()), 0o600
                archive.addfile(entry, io.BytesIO(data))
        if path.is_file():  # not a pipe
            files.sync_tree(path.resolve())
    except OSError as error:
        raise Refused(f"cannot write {path}: {(error.strerror or 'it failed').lower()}") from error
    return path


def _keep_tail(data: bytes, limit: int) -> bytes:
    """Keep the end of the data, which is the newest part."""
    note = b"[cut here: the beginning had no room]\n"
    return data if len(data) <= limit else (note + data[len(data) - limit + len(note) :] if limit > len(note) else b"")


def parts(home: Path, redactor: Redactor) -> Iterator[tuple[str, str]]:
    """Yield the name and text of each part, most useful first, because the last ones may not fit."""
    client, checked = Client(home), CheckedPlatform(home)
    yield "about.json", _text(lambda: _system_info(home))
    yield "doctor.json", _text(lambda: examine(checked, all_checks()))
    yield "status.json", _text(client.platform)
    yield "units.json", _text(client.units)
    yield "health.json", _text(client.health)
    yield "boot.json", _text(lambda: {"hello": checked.hello, "list": checked.runs})
    yield "requests.json", _text(client.requests)
    yield "events.json", _text(lambda: client.events(limit=EVENTS))
    yield "next.json", _text(client.next)
    yield "configuration.json", _text(lambda: mask_variables(client.config(everything=True)))
    yield "statistics.json", _text(client.statistics)
    yield "files.txt", "\n".join(_tree(home))
    for name in (Layout.BOOT_LOG, Layout.SYSTEM_LOG, f"{Layout.SYSTEM_LOG}.1", Layout.BROKER_LOG):
        try:
            text = (home / name).read_text(errors="replace")
        except FileNotFoundError:
            continue
        yield name.removeprefix(f"{Layout.RUNTIME}/") + ".txt", redactor.known(text)[-PART_BYTES_MAX:]
    yield from _logs(home, redactor)


def _text(fetch: Callable[[], Any]) -> str:
    try:
        return json.dumps(fetch(), indent=1, ensure_ascii=False, default=str)
    except Error as error:
        return json.dumps(error.to_dict(), indent=1, default=str)


def _system_info(home: Path) -> dict[str, Any]:
    return {
        "headworks": headworks.__version__, "python": sys.version, "system": platform.platform(), "at": time.time(),
        "home": str(home),
        "processors": os.cpu_count(), "uid": effective_uid(),
        "load": os.getloadavg() if IS_LINUX else (),  # noqa: TID251
        "memory": Path("/proc/meminfo").read_text().splitlines()[:3] if IS_LINUX else [],
        "packages": sorted(f"{package.metadata['Name']} {package.version}" for package in distributions()),
    }  # fmt: skip


def _walk(directory: Path) -> Iterator[Path]:
    """Yield all paths under a directory, tolerating concurrent deletions."""
    for parent, subdirectories, names in os.walk(directory):
        yield from (Path(parent, name) for name in (*subdirectories, *names))


def _tree(home: Path) -> Iterator[str]:
    """Modes, owners, sizes and names of the files."""
    for count, path in enumerate(sorted(_walk(home))):
        if count >= 20_000:
            yield "…"
            return
        try:
            info = path.lstat()
        except OSError:
            continue
        modified = time.strftime("%FT%T", time.localtime(info.st_mtime))
        yield f"{info.st_mode:o} {info.st_uid}:{info.st_gid} {info.st_size:>12} {modified} {path.relative_to(home)}"


def _logs(home: Path, redactor: Redactor) -> Iterator[tuple[str, str]]:
    """The last lines of every instance, except for runs that received a value unknown to the redactor."""
    key = home / Layout.SYSTEM_SECRET
    known = secret_fingerprints.fingerprints(key.read_bytes() if key.exists() else b"", redactor.secrets)
    for name in instances(home)[:UNITS_MAX]:
        try:
            lines = list(read_logs(home, [name], LogQuery(tail=LINES, unread=True)))
        except Error as error:
            yield f"logs/{name}.txt", str(error)
            continue
        changes = secret_fingerprints.read(directory_of(home, name))
        old = {
            run
            for run in {line.run for line in lines}
            if not secret_fingerprints.given_to(changes, run_number(run)) <= known
        }
        notes = [f"[omitted: {run} used a secret or value that has since changed]" for run in sorted(old)]
        yield f"logs/{name}.txt", "\n".join([*notes, *(_line(line, redactor) for line in lines if line.run not in old)])


def _line(line: Line, redactor: Redactor) -> str:
    return f"{line.at:.3f} {line.run} {line.stream} {redactor.excerpt(line.data, LINE_CHARS_MAX)}"
