"""Lists the corrupt data that has been quarantined in a home.

    for damage in damages(home): print(damage.text, damage.fix)

The files themselves are the list, so all processes see the same list, even while no platform runs. Removing a file
acknowledges the damage. There are two kinds:

    <journal>/<first offset>+<records>.damaged    records, by `streams/log/recovery/quarantine.py`
    runtime/data/damaged/<key>                    an entry of the store, by `system/startup/store_repair.py`
                                                  or the record of a change in it, by `system/journals/damage_scan.py`

A journal's directory may also contain a `heal` file, which describes corruption that has yet to be quarantined.
"""

import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote, unquote

from headworks.foundation import files
from headworks.foundation.files import lines_of
from headworks.home import Layout
from headworks.host.output.files import instance_in
from headworks.model.keys import ALERT_CONTROLS_KEY, ALERTS_KEY, OUTBOX, entry_of_chunk, request_in, split_app_key
from headworks.names import short
from headworks.streams.log.recovery.quarantine import REQUEST_NAME, SUFFIX, quarantined_files

HISTORY = "/history/"
NAME_BYTES_MAX = 200
NAMES_SHOWN_MAX = 3
KINDS = {  # by key prefix under `/app/<app>/`: the content of a store entry, and the effect of its loss
    "specs": (
        "the configuration of {}",
        "the unit will not run until you reapply the configuration with `hw up DIRECTORY`",
    ),
    "processes": ("the state of {}", "any hold, stop request and pending starts are lost"),
    "armed": ("the trigger state of {}", "its triggers are reset and may process the same input again"),
    "retired": ("the last run number of the removed unit {}", "the number is lost"),
    "releases": ("the release {}", "you cannot roll back to it; redeploy it with `hw deploy`"),
    "upgrade": ("the state of the deployed app {}", "redeploy the app with `hw deploy`"),
}


class Damage(NamedTuple):
    """A description of lost data, and the remedy."""

    text: str
    fix: str


def journals(home: Path) -> Iterator[Path]:
    """The directories of all journals in a home, starting with the platform's own."""
    return map(Path, _journals(home))


def _journals(home: Path) -> Iterator[str]:
    """Yields strings, which are faster than `Path` objects for ten thousand journals."""
    processes = [
        f"{home}/{Layout.SYSTEM_FOLDER}",
        f"{home}/{Layout.BOOT_FOLDER}",
        *_child_paths(f"{home}/{Layout.SESSIONS_FOLDER}"),
    ]
    yield from (f"{directory}/{name}" for directory in processes for name in Layout.JOURNALS)
    yield f"{home}/{Layout.HEALTH_HISTORY}"
    yield f"{home}/{Layout.CHANGES}"
    yield f"{home}/{Layout.EPISODES}"
    yield f"{home}/{Layout.STORE_CHANGES}"
    yield from (table for app in _child_paths(f"{home}/{Layout.SHARED_DATA}") for table in _child_paths(app))
    units = (unit for app in _child_paths(f"{home}/{Layout.UNITS}") for unit in _child_paths(app))
    yield from (f"{instance}/log" for unit in units for instance in _child_paths(unit))


def _child_paths(directory: str) -> list[str]:
    return [f"{directory}/{name}" for name in sorted(_names(directory))]


def _names(directory: str) -> list[str]:
    """Empty if the directory is missing or unreadable."""
    try:
        return os.listdir(directory)
    except OSError:
        return []


def find_damage(home: Path) -> list[Damage]:
    """All known damage in a home."""
    fix = "restore the file from a backup, or let the next start quarantine the corrupt bytes"
    quarantined = records(home)
    requests = [Path(directory, REQUEST_NAME) for directory in _journals(home) if REQUEST_NAME in _names(directory)]
    return [*entries(home), *quarantined, *(Damage(line, fix) for file in requests for line in lines_of(file))]


def records(home: Path) -> list[Damage]:
    """Quarantined journal records."""
    affected = [
        Path(directory) for directory in _journals(home) if any(name.endswith(SUFFIX) for name in _names(directory))
    ]
    return [_records(home, directory) for directory in affected if quarantined_files(directory)]


def _records(home: Path, directory: Path) -> Damage:
    quarantined = quarantined_files(directory)
    count = sum(damaged.records for damaged in quarantined)
    files = str(quarantined[0].file) if len(quarantined) == 1 else f"{directory}/*{SUFFIX}"
    template = "1 record of {} was" if count == 1 else f"{count} records of {{}} were"
    return Damage(
        f"{template.format(describe_journal(home, directory))} corrupt; all other records are intact", _removal(files)
    )


def describe_journal(home: Path, directory: Path) -> str:
    """A human-readable description of a journal's content."""
    parts = directory.relative_to(home / Layout.RUNTIME).parts
    if parts[0] == "units":
        return f"the output of {short(instance_in(directory.parent))}"
    if parts[:2] == ("data", "shared"):
        return f"the shared data {parts[3]} of {parts[2]}"
    return str(directory.relative_to(home))


def entries(home: Path) -> Iterator[Damage]:
    """Quarantined store entries."""
    directory = home / Layout.DAMAGED_ENTRIES
    for name in sorted(_names(str(directory))):
        content, effect = describe_entry(unquote(name))
        yield Damage(f"{content} was corrupt in the store: {effect}", _removal(str(directory / name)))


def keep_entry(home: Path, key: str, value: bytes) -> Path:
    """Quarantine the value of an entry that is about to be dropped from the store."""
    file = home / Layout.DAMAGED_ENTRIES / quote(key, safe="")[:NAME_BYTES_MAX]
    file.parent.mkdir(mode=0o700, exist_ok=True)
    files.replace(file, value, durable=True)
    return file


def change_key(revision: int, keys: Iterable[str]) -> str:
    """The quarantine key of a change record: its revision and the first few keys that it changed."""
    listed_keys = [key for key in keys if not key.startswith(f"{OUTBOX}/")]
    return "\n".join(
        [f"{HISTORY}{revision}", *listed_keys[:NAMES_SHOWN_MAX], *["…"] * (len(listed_keys) > NAMES_SHOWN_MAX)]
    )


def describe_entry(key: str) -> tuple[str, str]:
    """The content of a store entry, and the effect of its loss."""
    if key.startswith(HISTORY):
        revision, *keys = key.removeprefix(HISTORY).split("\n")
        names = ", ".join(describe_entry(changed)[0] for changed in keys)
        return f"the record of change {revision} ({names or 'history'})", "the entries themselves are intact"
    if parent_key := entry_of_chunk(key):
        content, effect = describe_entry(parent_key)
        return f"a part of {content}", effect
    kind, name = split_app_key(key)
    if kind in ("deploy", "version") or (kind == "upgrade" and not name.endswith("/state")):
        return key, "the entry will be rewritten"  # `system/processes/app_tree.py`
    if kind in KINDS:
        content, effect = KINDS[kind]
        return content.format(short(name)), effect
    if key == ALERT_CONTROLS_KEY:
        return "the list of silences", "silenced alerts will be sent again"
    if key == ALERTS_KEY:
        return "the list of open alerts", "ongoing problems will raise new alerts"
    if key.startswith("/platform/"):
        return (
            "the top-level configuration",
            "variables, engines and topics are missing until you run `hw up DIRECTORY`",
        )
    if request := request_in(key):
        return f"the request {request}", "the number is lost"
    if key.startswith(f"{OUTBOX}/"):
        return "a history entry", "the events and requests of one commit are missing"
    return key, "the number is lost"


def _removal(file: str) -> str:
    return f"check the disk for errors (dmesg); the corrupt bytes are saved in {file}; delete it when no longer needed"
