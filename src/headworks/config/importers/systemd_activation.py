"""Converts systemd path activation (`.path`) and socket activation (`.socket`).

A path unit becomes a task's `file:` trigger. If its service only restarts or reloads another imported service, that
service gets `watch:` instead. The streams of a socket unit become `listen:`.

Read next: `systemd_units.py`.
"""

import os
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import PurePath
from typing import Any

from headworks.config.importers.draft import Draft
from headworks.config.importers.exec_lines import exec_lines
from headworks.config.importers.merging import plain_name
from headworks.config.importers.unit_files import Directive, UnitFile, is_true
from headworks.config.reading.variables import escape

PATHS = ("PathExists", "PathExistsGlob", "PathChanged", "PathModified", "DirectoryNotEmpty")
SOCKETS_MAX = 6  # per service
_OTHER_SOCKETS = (
    "ListenDatagram", "ListenSequentialPacket", "ListenFIFO", "ListenSpecial", "ListenNetlink", "ListenMessageQueue",
    "ListenUSBFunction",
)  # fmt: skip
_RESTARTS = re.compile(r"(?:try-)?(reload|restart)(?:-or-(?:restart|reload))?")


def files(path: UnitFile) -> list[str]:
    """The patterns for the files that a path unit watches."""
    patterns = []
    for directive in (directive for name in PATHS for directive in path.all(name)):
        is_directory = (
            directive.name == "DirectoryNotEmpty" or directive.value.endswith("/") or os.path.isdir(directive.value)
        )
        patterns.append(escape(f"{directive.value.rstrip('/')}/*" if is_directory else directive.value))
    return list(dict.fromkeys(patterns))


def file_triggers(path: UnitFile, draft: Draft) -> list[dict[str, Any]]:
    """The triggers of the task that a path unit starts."""
    patterns = files(path)
    if not patterns:
        draft.report.add(path.location, f"{path.name} watches no paths", "add one, such as `PathChanged=/srv/inbox`")
        return []
    draft.to_check(
        path.location, path.name, "each new or changed file triggers one run, as does each file that already exists"
    )
    if is_true(path.text("MakeDirectory")):
        draft.left_out(path.location, "MakeDirectory", "create the directory before you start the platform")
    return [{"file": {"path": pattern, "mode": "coalesce"}} for pattern in patterns]


def watched(unit: UnitFile, paths: Sequence[UnitFile], services: Mapping[str, UnitFile], draft: Draft) -> str:
    """The imported service that this path-activated unit only restarts or reloads, or an empty string."""
    lines = exec_lines(unit.all("ExecStart"), draft.report)
    words = [word for word in lines[0].words[1:] if not word.startswith("-")] if len(lines) == 1 else []
    if not paths or len(words) != 2 or PurePath(lines[0].words[0]).name != "systemctl":
        return ""
    name = words[1] if words[1].endswith(".service") else f"{words[1]}.service"
    return name if _RESTARTS.fullmatch(words[0]) and name in services and name != unit.name else ""


def watch(unit: UnitFile, paths: Sequence[UnitFile], draft: Draft) -> dict[str, Any]:
    """The `watch:` of the service that `unit` restarts or reloads when files change."""
    action = "reload" if "reload" in unit.text("ExecStart") else "restart"
    patterns = [pattern for path in paths for pattern in files(path)]
    draft.to_check(unit.location, unit.name, f"replaced by `watch:`, which performs the {action}")
    return {"files": patterns, "action": action}


def listen(sockets: Sequence[UnitFile], draft: Draft, *, is_task: bool) -> dict[str, str]:
    """A service's sockets by name. Unsupported sockets are reported."""
    addresses: dict[str, str] = {}
    for unit in sockets:
        streams = unit.all("ListenStream")
        for directive in (directive for name in _OTHER_SOCKETS for directive in unit.all(name)):
            draft.left_out(
                directive.location,
                directive.name,
                "`listen:` supports only stream sockets; have the program open this socket itself",
            )
        if streams and is_task:
            draft.left_out(streams[0].location, unit.name, "tasks cannot have sockets; move the unit to `services:`")
            streams = []
        elif streams:
            draft.to_check(
                unit.location, unit.name, "the service starts with the platform, not on the first connection"
            )
        name = plain_name(unit.text("FileDescriptorName", unit.stem)) or "socket"
        for directive in streams:
            address = _address(directive)
            if not address or len(addresses) == SOCKETS_MAX:
                text = (
                    f"a service can have at most {SOCKETS_MAX} sockets"
                    if address
                    else "this socket type is not supported"
                )
                draft.left_out(directive.location, directive.name, f"`{directive.value}`: {text}")
                continue
            addresses[next(_unused_names(name, addresses))] = escape(address)
    return addresses


def _address(directive: Directive) -> str:
    """Convert a stream address. Empty for types that only systemd supports."""
    if directive.value.startswith("/"):
        return f"unix://{directive.value}"
    if directive.value.isdecimal():  # all addresses, including IPv4
        return f"tcp://[::]:{directive.value}"
    return f"tcp://{directive.value}" if re.fullmatch(r"(?:\[[0-9A-Fa-f:.]+\]|[\d.]+):\d+", directive.value) else ""


def _unused_names(name: str, taken: Collection[str]) -> Iterator[str]:
    """Yield the name and its numbered variants, skipping those that are taken."""
    yield from (
        candidate for candidate in (name, *(f"{name}-{number}" for number in range(2, 99))) if candidate not in taken
    )
