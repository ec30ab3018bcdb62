"""Restores one service, database or volume beside the current one, from a scratch home that holds part of a backup.

Nothing that exists is replaced. Topics need a client, and are imported by `topics/restored_topic.py`.
"""

import os
import shutil
import subprocess
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from headworks.config.recipes.pins import read_pins, write_pin
from headworks.errors import Conflict, Error, NotFound, Refused
from headworks.foundation import files
from headworks.home import Layout
from headworks.host.data_directories import DataDirectory
from headworks.model.limits import NAME
from headworks.model.recipes.provisions import ACCOUNT_NAME_MAX, PLACEHOLDERS
from headworks.model.supervision.volumes import is_volume_name, volume_path
from headworks.names import app_of, short
from headworks.native import IS_LINUX
from headworks.operations.backup.report import Report
from headworks.operations.backup.selection import USER_TOPS
from headworks.operations.backup.stage_targets import TARGETS
from headworks.operations.backup.writing import stored_state
from headworks.operations.offsite.sandbox import run_in_sandbox
from headworks.operations.services.databases import Databases
from headworks.operations.services.removal import delete

KINDS = ("service", "database", "topic", "volume")
FORMS = "service:NAME, database:SERVICE/APP, topic:NAME or volume:NAME"


class Subject(NamedTuple):
    """The value of `--only`. `name` is a full name, except for topics. `app` selects the database of a service."""

    kind: str
    name: str
    app: str = ""

    @classmethod
    def parse(cls, text: str, new_name: str) -> Subject:
        """Validate both names. Raises Refused."""
        kind, _, name = text.partition(":")
        name, _, app = name.rpartition("/") if kind == "database" else (name, "", "")
        full_name = name if "/" in name or kind == "topic" else f"main/{name}"
        is_valid = bool(name) if kind == "topic" else is_volume_name(full_name)
        if kind not in KINDS or not is_valid or (kind == "database" and not NAME.fullmatch(app)):
            raise Refused(f"cannot parse `--only {text[:100]}`", hint=f"write {FORMS}")
        if kind != "topic" and not (NAME.fullmatch(new_name) and len(new_name) <= ACCOUNT_NAME_MAX):
            hint = f"use up to {ACCOUNT_NAME_MAX} letters, digits, `-` and `_`"
            raise Refused(f"cannot use {new_name[:100]!r} as a name", hint=hint)
        return cls(kind, full_name, app)

    @property
    def paths(self) -> tuple[str, ...]:
        """Where its data can be, relative to the home."""
        if self.kind in ("topic", "volume"):
            return (Layout.TOPICS if self.kind == "topic" else volume_path(self.name),)
        directory = f"{Layout.VOLUMES}/{self.name}"
        return directory, f"{directory}.dump", f"{Layout.APPS}/{app_of(self.name)}/data"

    def needs(self, name: str) -> bool:
        """Whether a file of the backup must be restored into the scratch home."""
        is_bulk = name.startswith((*USER_TOPS, TARGETS, f"{Layout.TOPICS}/", f"{Layout.UNITS}/"))
        return not is_bulk or any(f"{name}/".startswith(f"{path}/") for path in self.paths)

    def check(self, report: Report) -> bool:
        """Whether the backup has all of it. Raises NotFound if it was skipped."""
        for omission in report.omitted:
            if omission.expected and omission.name in (*self.paths, *["topics"] * (self.kind == "topic")):
                raise NotFound(f"the backup does not contain {short(self.name)}: {omission.reason}")
        return all(map(report.covers, self.paths))


def check_unused(home: Path, subject: Subject, new_name: str) -> None:
    """Raise Conflict if a service or volume has the new name."""
    if subject.kind == "volume":
        paths = [home / volume_path(f"{app_of(subject.name)}/{new_name}")]
    elif subject.kind == "service":
        directory = home / Layout.VOLUMES / "main" / new_name
        paths = [directory, Path(f"{directory}.dump"), home / Layout.SERVICE_PINS / f"{new_name}.json"]
    else:
        paths = []
    for path in filter(os.path.lexists, paths):
        raise Conflict(f"cannot restore as {new_name}: {path} exists", hint="choose another name with --as")


def place_volume(home: Path, copy: Path, subject: Subject, new_name: str) -> str:
    """Returns the next step for the user, as do the following functions."""
    source, target = copy / volume_path(subject.name), home / volume_path(f"{app_of(subject.name)}/{new_name}")
    if not source.is_dir():
        raise NotFound(f"the backup has no volume {short(subject.name)}")
    move_atomically(source, target)
    return f"its files are in {target}; to use them in a unit, declare `volumes: {{{new_name}: {{}}}}`"


def place_service(home: Path, copy: Path, subject: Subject, new_name: str) -> str:
    """The data becomes that of a new unit in platform.yaml. A pin keeps the recipe and programs of the backup."""
    data_dir, target = _data_dir(copy, subject), home / Layout.VOLUMES / "main" / new_name
    pin = read_pins(copy).get(data_dir.spec.name) if data_dir.spec.provides else None
    if pin is not None and not (home / Layout.RECIPES / pin.digest).exists():
        move_atomically(copy / Layout.RECIPES / pin.digest, home / Layout.RECIPES / pin.digest)
    if data_dir.dump.exists():
        move_atomically(data_dir.dump, Path(f"{target}.dump"))
    else:
        move_atomically(data_dir.path, target / data_dir.data.directory)
    if pin is None:
        return f"to use it, declare a unit `{new_name}` with the same `data:` in platform.yaml; its data is in {target}"
    write_pin(home, new_name, replace(pin, ports={}))
    return f"to start it, add `{new_name}: {{use: {pin.recipe}}}` to the services and run `hw apply`"


def import_database(home: Path, copy: Path, subject: Subject, new_name: str) -> str:
    """Export the database from the restored server in a sandbox, and import it into the running one."""
    saved, databases = _data_dir(copy, subject).spec.provides, Databases(home, stored_state(home), subject.name)
    service = databases.name
    if saved is None or not saved.databases:
        hint = f"use `--only service:{service}`"
        raise Refused(f"the recipe of {service} cannot restore a single database", hint=hint)
    with (copy.parent / "database").open("w+b") as dump:
        try:
            export = (*saved.databases, "export", databases.namespace(subject.app))
            run_in_sandbox(home, copy, subject.name, export, dump)
            dump.seek(0)
            databases.load(subject.app, dump, name=new_name)
        except Error as error:
            hint = f"check both names; if the dump itself cannot be loaded, use `--only service:{service}`"
            raise Error(f"cannot restore the database of {subject.app}: {error.message}", hint=hint) from error
    address = saved.address.rpartition("/")[2].replace(PLACEHOLDERS["namespace"], new_name)
    return f"the logins of {subject.app} can connect to the database `{address or new_name}` of {service}"


def _data_dir(copy: Path, subject: Subject) -> DataDirectory:
    spec = stored_state(copy).unit(subject.name)
    data_dir = DataDirectory(copy, spec) if spec is not None and spec.data is not None else None
    if data_dir is None or (data_dir.is_empty() and not data_dir.dump.exists()):
        raise NotFound(f"the backup has no data of {short(subject.name)}")
    return data_dir


def _move(source: Path, target: Path) -> bool:
    if IS_LINUX:  # units may have their own users, and unlike shutil, mv keeps owners
        return not subprocess.run(["mv", "-T", "--", source, target], check=False).returncode
    try:
        shutil.move(source, target)
    except OSError:
        return False
    return True


def move_atomically(source: Path, target: Path) -> None:
    """Move a file or tree durably, even across file systems. Raises Error."""
    target.parent.mkdir(mode=0o711, parents=True, exist_ok=True)
    staged = target.with_name(f".{target.name}.restoring")
    delete(staged)
    if not _move(source, staged):
        delete(staged)
        raise Error(f"cannot write {target}", hint="check for a full disk")
    files.sync_tree(staged)
    staged.rename(target)
    files.sync(target.parent)
