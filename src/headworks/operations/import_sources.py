"""The read-only inputs of `hw import`: the machine's crontabs and systemd units, and JavaScript exports.

Read next: `cli/commands/import_file.py`.
"""

import os
import re
import subprocess
import tempfile
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from pathlib import Path

from headworks.config.importers import ForeignFile, read_file
from headworks.config.importers.unit_files import SUFFIXES, template_of
from headworks.config.reading.suggestions import did_you_mean
from headworks.errors import NotFound, Refused
from headworks.native.accounts import account_of, effective_uid

NODEJS_TIMEOUT_S = 30.0
EXPORTED = """\
import(require("url").pathToFileURL(process.argv[1])).then(found =>
  require("fs").writeFileSync(process.argv[2], JSON.stringify(found.default ?? found)));
"""
UNIT_DIRECTORIES = (  # systemd's search paths for system and user units, in order of precedence
    ("/etc/systemd/system", "/run/systemd/system", "/usr/local/lib/systemd/system", "/usr/lib/systemd/system"),
    ("~/.config/systemd/user", "/etc/systemd/user", "/usr/lib/systemd/user"),
)
SPOOLS = ("/var/spool/cron/crontabs", "/var/spool/cron")  # Debian, other distributions
CRONTAB, CRON_FOLDER = Path("/etc/crontab"), Path("/etc/cron.d")


def evaluate_javascript(file: str) -> str:
    """The exports of a JavaScript file, as JSON. This executes the file, so the user must opt in."""
    with tempfile.NamedTemporaryFile("r", prefix="hw-import-") as result:
        command = ["node", "-e", EXPORTED, os.path.abspath(file), result.name]
        try:
            done = subprocess.run(
                command,
                capture_output=True,
                text=True,
                errors="replace",
                timeout=NODEJS_TIMEOUT_S,
                check=False,
            )
        except FileNotFoundError:
            raise Refused(f"cannot evaluate {file}: `node` is not installed", hint="install Node.js") from None
        except subprocess.TimeoutExpired:
            raise Refused(f"cannot evaluate {file}: node timed out after {NODEJS_TIMEOUT_S:g} s") from None
        if text := result.read():
            return text
    reason = re.search(r"^\w*Error.*", done.stderr, re.MULTILINE)
    raise Refused(
        f"cannot evaluate {file}: {reason[0] if reason else 'it exports nothing'}",
        hint=f"run `node {file}` for details",
    )


def crontabs(report: Callable[[str], None]) -> Iterator[ForeignFile]:
    """The caller's crontab, the system crontabs and, for root, those of all users. Read errors go to `report`."""
    spool = (
        next((directory for directory in map(Path, SPOOLS) if directory.is_dir()), None)
        if effective_uid() == 0
        else None
    )
    user = account_of(effective_uid()).pw_name if spool else ""  # not LOGNAME, which `su` leaves unchanged
    others = sorted({entry.name for entry in spool.iterdir() if entry.is_file()} - {user}) if spool else []
    for command in (["crontab", "-l"], *(["crontab", "-l", "-u", name] for name in others)):
        try:
            done = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
        except FileNotFoundError:
            report("`crontab` is not installed; reading only the system crontab files")
            break
        if not done.returncode:
            yield ForeignFile(" ".join(command), done.stdout, installed=True)
        elif "no crontab" not in done.stderr:
            report(f"cannot run `{' '.join(command)}`: {done.stderr.strip()}")
    for path in (CRONTAB, *sorted(CRON_FOLDER.glob("*"))):
        if not re.fullmatch(r"[\w-]+", path.name) or not path.is_file() or _is_packaged(path):
            continue  # cron also ignores files with other characters in their names
        try:
            yield replace(read_file(str(path)), installed=True)
        except Refused as error:
            report(f"{error.message}; run as root to include it")


def _is_packaged(path: Path) -> bool:
    """Whether a file in cron.d belongs to a package. Such jobs maintain the machine."""
    if path.parent.name != "cron.d":
        return False
    for command in (["dpkg", "-S", str(path)], ["rpm", "-qf", str(path)]):
        try:
            return not subprocess.run(command, capture_output=True, check=False).returncode
        except FileNotFoundError:
            continue
    return False


def is_file(word: str) -> bool:
    """Whether an argument of `--from-system` is a file rather than the name of an installed systemd unit."""
    return "/" in word or (os.path.exists(word) and not word.endswith(SUFFIXES))


def systemd_units(names: Iterable[str]) -> Iterator[ForeignFile]:
    """The named units, with their drop-ins and the timers, paths and sockets that belong to them. Raises NotFound."""
    search_paths = [[Path(directory).expanduser() for directory in directories] for directories in UNIT_DIRECTORIES]
    for given in names:
        name = given if given.endswith(SUFFIXES) else f"{given}.service"
        directories = next((search_path for search_path in search_paths if _unit(name, search_path)), None)
        if directories is None:
            known = {
                entry.name
                for search_path in search_paths
                for directory in search_path
                for entry in directory.glob("*.service")
            }
            near = did_you_mean(name, known).partition("\n")[0]
            raise NotFound(f"cannot find the unit {name}", hint=near or "run `systemctl list-unit-files` to list units")
        stem, suffix = os.path.splitext(name)
        for entry in (name, *(f"{stem}{other}" for other in SUFFIXES if other != suffix)):
            path = _unit(entry, directories)
            if path and os.path.realpath(path) == os.devnull:
                raise Refused(f"cannot import {entry}: it is masked", hint=f"systemctl unmask {entry}")
            if path:
                drop_ins = [
                    file for directory in directories for file in sorted((directory / f"{entry}.d").glob("*.conf"))
                ]
                yield from (replace(read_file(str(file)), installed=True) for file in (path, *drop_ins))


def _unit(name: str, directories: Iterable[Path]) -> Path | None:
    """The path of a unit file. For `worker@1.service`, the template also matches, under the unit's own name."""
    template = template_of(name)
    return next(
        (
            directory / name
            for directory in directories
            for file in (name, template)
            if file and (directory / file).exists()
        ),
        None,
    )
