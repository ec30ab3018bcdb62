"""The output of an app's build and test commands, for the console."""

import asyncio
import os
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks.errors import NotFound
from headworks.foundation.redact import Redactor
from headworks.host.releases.folders import AppFolder
from headworks.model.limits import NAME
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint

TAIL_BYTES_MAX = 128 * 1024
LINES_MAX = 1000
LINE_CHARS_MAX = 2000


class BuildLogShape(msgspec.Struct, frozen=True):
    """Response of GET /v1/apps/{app}/build-log. `available` lists the releases with a log on this node, newest first,
    including failed builds. `release` is null if the requested one has no log. `truncated`: `path` has more output.
    """

    available: list[str]
    release: str | None = None
    path: str = ""
    lines: list[str] = []
    truncated: bool = False
    schema: str = "hw.build-log/1"


@endpoint("GET", "/v1/apps/{app}/build-log", role="viewer", query=("release",))
async def build_log(context: ApiContext, http: Http) -> BuildLogShape:
    """Return the redacted end of a release's build log, by default of the latest build."""
    app, release = http.path_params["app"], http.query_params.get("release", "")
    if not NAME.fullmatch(app):
        raise NotFound("cannot find the app: invalid name", hint="list apps with `hw app ls`", code="no_such_app")
    redactor = await asyncio.to_thread(context.secrets.redactor)
    return await asyncio.to_thread(_read, AppFolder(Path(context.home), app), release, redactor)


def _read(app: AppFolder, release: str, redactor: Redactor) -> BuildLogShape:
    modified = {}
    for path in app.logs.glob("*.log"):
        with suppress(FileNotFoundError):  # a deployment may prune it at any time
            modified[path.stem] = path.stat().st_mtime_ns
    available = sorted(modified, key=modified.__getitem__, reverse=True)
    release = release or next(iter(available), "")
    if release in modified:
        with suppress(FileNotFoundError):
            path = app.log_of(release)
            return BuildLogShape(available, release, str(path), *_tail(path, redactor))
    return BuildLogShape(available)


def _tail(path: Path, redactor: Redactor) -> tuple[list[str], bool]:
    with path.open("rb") as file:
        start = file.seek(max(0, file.seek(0, os.SEEK_END) - TAIL_BYTES_MAX))
        data = redactor.known_bytes(file.read(TAIL_BYTES_MAX))
    lines = data.split(b"\n")[1 if start else 0 : -1]  # an incomplete line could hold part of a secret
    truncated = start > 0 or len(lines) > LINES_MAX or any(len(line) > LINE_CHARS_MAX for line in lines)
    return [redactor.excerpt(line, LINE_CHARS_MAX) for line in lines[-LINES_MAX:]], truncated
