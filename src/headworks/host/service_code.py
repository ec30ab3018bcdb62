"""The name of a platform's service on Windows and macOS, and the check that other accounts cannot modify its code.

The installation, each start and a condition use the same check. Read next: `native/access_control.py`.
"""

import hashlib
import json
import os
import re
import sys
import sysconfig
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PureWindowsPath

from headworks.errors import Refused
from headworks.home import Layout
from headworks.host.boot_process import boot_argv
from headworks.native.access_control import CodePath, ExposedCode
from headworks.native.file_security import exposed_code


def service_name(home: Path) -> str:
    """The name includes a digest of the path, because the homes of a machine can share a name."""
    digest = hashlib.sha256(os.fsencode(os.path.normcase(home.resolve()))).hexdigest()[:6]
    return f"headworks-{re.sub(r'[^A-Za-z0-9_.-]', '-', home.resolve().name)}-{digest}"


def find_exposed_code(home: Path) -> ExposedCode | None:
    """Raises OSError if permissions cannot be read."""
    return exposed_code(_code_paths(home), home / Layout.RUNTIME)


def require_protected_code(home: Path, action: str) -> None:
    """Raise Refused if other accounts can modify the service's code, and OSError if that is unknown."""
    if exposed := find_exposed_code(home):
        raise Refused(f"cannot {action} the service: {exposed.problem}", hint=exposed.repair)


def _code_paths(home: Path) -> Iterator[CodePath]:
    for interpreter in (getattr(sys, "_base_executable", sys.executable), sys.executable, boot_argv(home)[0]):
        yield from _spellings(interpreter, is_interpreter=True)
    libraries = map(sysconfig.get_path, ("stdlib", "purelib"))
    package = Path(__file__).parents[1]
    for directory in (sys.base_prefix, sys.prefix, *libraries, str(package.parent), str(package)):
        yield from _spellings(directory)
    for path in (home, home / Layout.BOOT_SETTINGS, *map(Path, _configuration_paths(home))):
        yield from _spellings(path, is_writable=True)


def _configuration_paths(home: Path) -> list[str]:
    """From the record that `operations/applied_files.py` writes."""
    with suppress(FileNotFoundError, ValueError, KeyError):
        record = json.loads((home / Layout.APPLIED_FILES).read_bytes())
        return [record["folder"], *record["files"]]
    return []


def _spellings(path: str | Path, *, is_writable: bool = False, is_interpreter: bool = False) -> Iterator[CodePath]:
    """An existing path as given and with its links resolved, because either can be replaced."""
    if os.path.exists(path):
        for spelling in dict.fromkeys((os.path.abspath(path), os.path.realpath(path))):
            yield CodePath(PureWindowsPath(spelling), is_writable, is_interpreter)
