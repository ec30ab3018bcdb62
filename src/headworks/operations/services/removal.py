"""Deletes the data of a service. The pin goes last, so an interrupted removal can be repeated."""

import shutil
from contextlib import AbstractContextManager
from pathlib import Path

from headworks.config.recipes.pins import PREFIX_FILE, PinnedPrograms, read_pins
from headworks.errors import Refused
from headworks.foundation import files
from headworks.home import Layout
from headworks.host.containers.owned_files import remove_tree
from headworks.host.data_directories import LOST_AND_FOUND
from headworks.host.procedures import exclusive
from headworks.host.service_data import BACKUP_SUFFIX, data_root, old_data, upgrade_file


def exclusive_change(home: Path) -> AbstractContextManager[None]:
    """Allow one upgrade or removal at a time. Raises Conflict."""
    return exclusive(home / Layout.SERVICE_UPGRADES, "`hw service` command")


def data_paths(home: Path, service: str) -> list[Path]:
    """All existing data of a service. Raises Refused if its disk is unavailable."""
    directory = data_root(home) / service
    if directory.is_symlink() and not directory.exists():
        raise Refused(
            f"cannot remove {service}: {directory} is a broken link", hint="mount its disk, or delete the link"
        )
    paths = (*old_data(home, service), directory.with_suffix(".dump"), directory.resolve())
    return [path for path in paths if path.exists()]


def delete(path: Path, home: Path | None = None) -> None:
    """Durably delete a file or directory tree. A mount point is emptied. `home` covers the files of its containers."""
    if path.is_symlink() or not path.is_dir():
        files.remove_durably(path)
    elif path.is_mount():
        for child in path.iterdir():
            if child.name != LOST_AND_FOUND:
                delete(child, home)
    elif home is not None:
        remove_tree(home, path)
    else:
        shutil.rmtree(path)
        files.sync(path.parent)


def forget(home: Path, service: str) -> None:
    """Remove the records of a service whose data was deleted, so that its name can be used again."""
    pin, record = read_pins(home).get(service), home / Layout.VOLUME_RECORDS / "main" / service
    for path in (data_root(home) / service, record, record.with_suffix(BACKUP_SUFFIX), upgrade_file(home, service)):
        delete(path)
    delete(home / Layout.SERVICE_PINS / f"{service}.json")
    if pin is not None:
        uninstall_if_unused(home, pin.programs)


def uninstall_if_unused(home: Path, programs: PinnedPrograms) -> None:
    """Delete a conda environment that no pin refers to."""
    if programs.packages and all(pin.programs.packages != programs.packages for pin in read_pins(home).values()):
        delete(programs.prefix(home) / PREFIX_FILE)  # a partly deleted environment must not count as installed
        delete(programs.prefix(home))
    is_unused = all(pin.programs.jars != programs.jars for pin in read_pins(home).values())
    if programs.jars and programs.has_jars(home) and is_unused:
        discarded = programs.jar_directory(home).with_name(".discarded")
        delete(discarded)
        programs.jar_directory(home).rename(discarded)
        files.sync(discarded.parent)  # a power cut must not bring back a partly deleted directory
        delete(discarded)
