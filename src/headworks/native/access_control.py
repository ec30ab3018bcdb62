"""Decides from Windows access control lists whether other accounts can modify the code of a service. Pure.

Entries that deny access are ignored, because their effect depends on group memberships.

Read next: `windows/file_security.py`, which reads the lists, and `host/service_code.py`, which selects the paths.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from pathlib import PureWindowsPath
from typing import NamedTuple

EVERYONE = "S-1-1-0"
SYSTEM = "S-1-5-18"
ADMINISTRATORS = "S-1-5-32-544"
TRUSTED_INSTALLER = "S-1-5-80-956008885-3418522649-1831038044-1853292631-2271478464"
CREATOR_OWNER = "S-1-3-0"
OWNER_RIGHTS = "S-1-3-4"
# The last two stand for the owner, which is checked separately.
ALWAYS_TRUSTED = (SYSTEM, ADMINISTRATORS, TRUSTED_INSTALLER, CREATOR_OWNER, OWNER_RIGHTS)
APP_CONTAINER_PREFIX = "S-1-15-"  # a sandboxed app needs these entries in addition to those of its user

ADD_FILE = 0x2  # on a file: write
ADD_SUBDIRECTORY = 0x4  # on a file: append
DELETE_CHILD = 0x40
DELETE = 0x1_0000
WRITE_DAC = 0x4_0000
WRITE_OWNER = 0x8_0000
GENERIC_ALL = 0x1000_0000
GENERIC_WRITE = 0x4000_0000
REPLACE_CHILD = DELETE_CHILD | WRITE_DAC | WRITE_OWNER | GENERIC_ALL
MODIFY = REPLACE_CHILD | DELETE | ADD_FILE | ADD_SUBDIRECTORY | GENERIC_WRITE


class AccessEntry(NamedTuple):
    """An entry that allows access."""

    sid: str
    mask: int
    is_inherit_only: bool = False  # it applies to the content of a directory, but not to the directory


class FileSecurity(NamedTuple):
    """The owner and the entries of a file or directory."""

    owner: str
    entries: tuple[AccessEntry, ...]
    is_directory: bool = True


class CodePath(NamedTuple):
    """A file or directory that determines what a service runs."""

    path: PureWindowsPath
    is_writable: bool = False  # the service's account must keep its write access
    is_interpreter: bool = False  # Python obeys a pyvenv.cfg in the parent of its own directory


class Exposure(NamedTuple):
    """A code path, or one of its parents, that other accounts can modify."""

    path: PureWindowsPath
    code: CodePath
    security: FileSecurity
    sids: tuple[str, ...]


class ExposedCode(NamedTuple):
    """Exposures in words: a clause, and the lines that repair them."""

    problem: str
    repair: str


def find_exposures(
    code_paths: Iterable[CodePath], security_of: Callable[[PureWindowsPath], FileSecurity], trusted: Collection[str]
) -> list[Exposure]:
    """The outermost exposed paths. Their repair usually also protects their content, by inheritance."""
    exposures: dict[PureWindowsPath, Exposure] = {}
    for code in code_paths:
        for path, rights in _dangerous_rights(code):
            security = security_of(path)
            entries = [entry for entry in security.entries if path == code.path or not entry.is_inherit_only]
            writers = {security.owner, *(entry.sid for entry in entries if entry.mask & rights)}
            others = [sid for sid in writers.difference(ALWAYS_TRUSTED, trusted) if not _is_app_container(sid)]
            if others:
                if path not in exposures or code.is_writable:
                    exposures[path] = Exposure(path, code, security, tuple(sorted(others)))
                break
    return [exposure for path, exposure in exposures.items() if exposures.keys().isdisjoint(path.parents)]


def _dangerous_rights(code: CodePath) -> Iterator[tuple[PureWindowsPath, int]]:
    """Each path from the drive down to the code, with the rights that nobody else may have on it."""
    for parent in reversed(code.path.parents):
        rights = REPLACE_CHILD if _is_drive(parent) else REPLACE_CHILD | DELETE  # a drive cannot be renamed
        if code.is_interpreter and parent in code.path.parents[:2]:
            rights |= ADD_FILE | GENERIC_WRITE
        yield parent, rights
    yield code.path, MODIFY


def explain(exposures: list[Exposure], account: str, name_of: Callable[[str], str]) -> ExposedCode:
    """Describe the exposures of a service that runs as `account`."""
    problems, moves, commands = [], [], []
    for exposure in exposures:
        problems.append(f"{exposure.path} can be modified by {' and '.join(map(name_of, exposure.sids))}")
        if repair := repair_commands(exposure, account):
            commands += repair
        else:
            destination = "the account's profile" if exposure.code.is_writable else "Program Files"
            moves.append(f"move {exposure.code.path} below {destination}")
    if commands:
        commands.insert(0, "check that nothing was altered, then run in an administrator's terminal:")
    return ExposedCode("; ".join(problems), "\n".join([*moves, *commands]))


def repair_commands(exposure: Exposure, account: str) -> list[str]:
    """Commands for cmd.exe or PowerShell that leave the other accounts only read access.

    Empty for a directory that Windows or other programs share; the code has to move instead.
    """
    path, security = exposure.path, exposure.security
    if _is_drive(path) or (path != exposure.code.path and security.owner in (SYSTEM, TRUSTED_INSTALLER)):
        return []
    icacls = f'icacls "{path}"'
    commands = []
    if security.owner in exposure.sids:
        owner = account if exposure.code.is_writable else ADMINISTRATORS
        commands.append(f'{icacls} /setowner "*{owner}" /T /C /Q')
    rights = dict.fromkeys(exposure.sids, "RX") | {ADMINISTRATORS: "F", SYSTEM: "F"}
    if exposure.code.is_writable:
        rights[account] = "F"
    inheritance = "(OI)(CI)" if security.is_directory else ""
    return [
        *commands,
        f"{icacls} /inheritance:d",
        f"{icacls} /remove:g " + " ".join(f'"*{sid}"' for sid in exposure.sids),
        f"{icacls} /grant " + " ".join(f'"*{sid}:{inheritance}{right}"' for sid, right in rights.items()),
    ]


def _is_app_container(sid: str) -> bool:
    return sid.startswith(APP_CONTAINER_PREFIX)


def _is_drive(path: PureWindowsPath) -> bool:
    return path == path.parent
