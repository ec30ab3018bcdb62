"""Saves the data directories that have no snapshot: as a dump, as files, or not at all.

Dumps are taken after the instant of the topics, so a restored consumer may see records again but never skips any.
"""

import asyncio
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import IO

from headworks.client.boot import pid_of
from headworks.host.data_directories import DataDirectory
from headworks.model.state import Instance, State, Status
from headworks.names import short
from headworks.operations.backup.archive import Archive, Dump
from headworks.operations.backup.exclusions import Exclusions
from headworks.operations.backup.instant import open_file
from headworks.operations.backup.report import Report
from headworks.system.runs.data_hooks import Hook, published_installation, run_hook


def data_dirs_of(home: Path, state: State) -> list[DataDirectory]:
    """The data directories of the units on this node."""
    specs = {instance.unit: state.spec_of(instance) for instance in state.instances.values()}
    return [
        DataDirectory(home, spec) for _, spec in sorted(specs.items()) if spec is not None and spec.data is not None
    ]


def active_instance(data_dir: DataDirectory, state: State) -> Instance | None:
    """The instance of the directory's unit that has a run."""
    return next((item for item in _instances(data_dir, state) if item.run is not None), None)


def is_failing(instance: Instance) -> bool:
    """Whether a service has failed and has not been ready since."""
    is_retried = instance.failures > 0 and instance.run is not None and instance.run.ready_at is None
    return is_retried or instance.status in (Status.BACKOFF, Status.RETRYING, Status.FAILED)


def run_command(hook: Hook, data_dir: DataDirectory, state: State, output: IO[bytes] | None = None) -> str:
    """Run a hook of a running unit. Returns the reason for its failure, or an empty string."""
    instance = active_instance(data_dir, state)
    assert instance is not None and instance.run is not None
    return asyncio.run(run_hook(hook, published_installation(data_dir.home), state, instance.run.id, output))


def dump_of(data_dir: DataDirectory, state: State, archive: Archive) -> Dump:
    """The dump command of a running unit."""

    def dump(output: IO[bytes]) -> str:
        archive.progress.begin(f"dumping {short(data_dir.spec.full_name)}")
        return run_command("dump", data_dir, state, output)

    return dump


def save_data_dir(
    data_dir: DataDirectory, state: State, archive: Archive, exclusions: Exclusions, report: Report
) -> None:
    """Add the directory's dump if it has one, and exclude the files that must not be copied."""
    unit, data = short(data_dir.spec.full_name), data_dir.data
    exclusions.add_data_dir(data_dir)
    if exclusions.skips(data_dir.name):
        return
    is_server = bool(data.dump or data.snapshot or data_dir.spec.provides) and data_dir.spec.kind == "service"
    if not data.backup:
        exclusions.paths.add(data_dir.name)
        report.omit(data_dir.name, f"{unit} sets `backup: false`", expected=True)
        if data_dir.spec.replica_of and (record := data_dir.home / data_dir.record_name).exists():
            archive.add_bytes(data_dir.record_name, record.read_bytes())  # a member must not restart empty
    elif _save_restored_dump(data_dir, archive):
        exclusions.paths |= {data_dir.name, data_dir.dump_name}
        report.dumps.append(data_dir.spec.full_name)
    elif is_server and any(map(is_failing, _instances(data_dir, state))) and not _problem(data_dir):
        report.omit(data_dir.name, f"{unit} is failing, so the copy of its files may be damaged")
    elif problem := _save_dump(data_dir, state, archive, exclusions, report):
        exclusions.paths.add(data_dir.name)
        report.omit(data_dir.name, problem)
        archive.add_bytes(data_dir.record_name, data_dir.filled_record())  # after a restore, it must not start empty


def _instances(data_dir: DataDirectory, state: State) -> list[Instance]:
    return [state.instances[name] for name in data_dir.spec.instance_names() if name in state.instances]


def _problem(data_dir: DataDirectory) -> str:
    unit = short(data_dir.spec.full_name)
    try:
        return f"the data directory of {unit} held data and is now missing or empty" * data_dir.has_vanished()
    except OSError as error:
        return f"the data directory of {unit} cannot be read ({error.strerror})"


def _save_restored_dump(data_dir: DataDirectory, archive: Archive) -> bool:
    """Until a restored dump has been loaded, it is the only complete copy of the data."""
    with suppress(FileNotFoundError), closing(open_file(data_dir.dump_name, str(data_dir.dump))) as file:
        archive.add_file(file)
        return True
    return False


def _save_dump(data_dir: DataDirectory, state: State, archive: Archive, exclusions: Exclusions, report: Report) -> str:
    """Returns why the data cannot be saved. The files of a stopped service are left to `user_files.py`."""
    if not data_dir.data.dump or active_instance(data_dir, state) is None or pid_of(data_dir.home, "boot") is None:
        return _problem(data_dir)
    with suppress(OSError):  # a container may hide its files, and still write a dump
        if data_dir.has_vanished():
            return _problem(data_dir)
    started_at = time.time()
    if problem := archive.add_dump(data_dir.dump_name, dump_of(data_dir, state, archive)):
        return problem
    exclusions.paths |= {data_dir.name, data_dir.dump_name}
    report.dumps.append(data_dir.spec.full_name)
    report.saved_at[data_dir.name] = started_at
    return ""
