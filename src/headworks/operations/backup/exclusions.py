"""The parts of apps and volumes that a backup skips on purpose, and the data that is out of its reach."""

import os
import re
import shutil
from collections.abc import Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from pathlib import Path

import msgspec

from headworks.config.hosted_store import hosting_service
from headworks.core.releases.deployed_apps import directories_in_use
from headworks.errors import Corrupt
from headworks.history.files.auxiliary_files import is_archive_scratch
from headworks.home import Layout
from headworks.host.data_directories import LOST_AND_FOUND, DataDirectory
from headworks.host.releases.build_records import invalidate, source_of
from headworks.host.releases.folders import AppFolder
from headworks.host.releases.sources import ENVIRONMENT
from headworks.model.state import State
from headworks.names import short
from headworks.native.files import is_artifact
from headworks.nodes import topic_location
from headworks.operations.backup.report import Report
from headworks.operations.backup.selection import TOPS
from headworks.system.cluster.store.store_location import read_store_location

# The editor's schema, bytecode, and the temporary files of this backup.
_OWN_FILE = re.compile(r"platform\.schema\.json|__pycache__|\.hw-backup-.*|\..+\.\d+\.\d+")


class Exclusions:
    """Paths and glob patterns, relative to the home. Each pattern is reported when it first matches."""

    def __init__(self, report: Report, patterns: Sequence[str]) -> None:
        self.paths = {Layout.PLATFORM_VERSIONS}
        self._patterns = [pattern.rstrip("/") for pattern in patterns]
        self._data_dirs: dict[str, list[DataDirectory]] = {}  # by directory; the units of an app may share one
        self.report = report
        self._matched: set[str] = set()
        self.target_files: set[str] = set()  # real paths that the targets of stages account for, saved or not

    def add_data_dir(self, data_dir: DataDirectory) -> None:
        """Apply a unit's `exclude:` to its directory, but not to the files that another unit declares."""
        owners = self._data_dirs.setdefault(data_dir.name, [])
        if all(owner.spec.full_name != data_dir.spec.full_name for owner in owners):
            owners.append(data_dir)

    def skips(self, name: str) -> bool:
        """Whether to skip this file or directory."""
        if name in self.paths or os.path.basename(name) == LOST_AND_FOUND:
            return True
        pattern, origin = _first_match(name, self._patterns), "--exclude"
        if not pattern and (owners := self._owners(name)):
            matches = [_first_match(name, (f"{v.name}/{glob}" for glob in v.data.exclude)) for v in owners]
            pattern, origin = matches[0] if all(matches) else "", short(owners[0].spec.full_name)
        if pattern and pattern not in self._matched:
            self._matched.add(pattern)
            self.report.omit(pattern, f"excluded by {origin}", expected=True)
        return bool(pattern)

    def skips_outside(self, path: str, folder: str) -> bool:
        """Like `skips`, for an absolute path. A pattern may also be relative to `folder`, as `./PATH`."""
        if not folder or not Path(path).is_relative_to(folder):
            return self.skips(path)
        relative = Path(path).relative_to(folder)
        return self.skips(path) or any(
            self.skips(f"./{name.as_posix()}") for name in (relative, *relative.parents[:-1])
        )

    def skips_tree(self, directory: str) -> bool:
        """Whether `--exclude` matches a directory, one of its parents or all of its content."""
        content = Path(directory, "*")
        return any(_first_match(str(path), self._patterns) for path in (content, *content.parents[:-1]))

    def has_target_in(self, path: str) -> bool:
        """Whether a path is, or contains, a file of a stage's target."""
        prefix = os.path.realpath(path) + os.sep
        return any(f"{file}{os.sep}".startswith(prefix) for file in self.target_files)

    def _owners(self, name: str) -> list[DataDirectory]:
        """The innermost data directories that contain a path."""
        while name and name not in self._data_dirs:
            name = name.rpartition("/")[0]
        return self._data_dirs.get(name, [])


def _first_match(name: str, patterns: Iterable[str]) -> str:
    return next((pattern for pattern in patterns if fnmatchcase(name, pattern)), "")


def exclude_unused_builds(home: Path, state: State, scratch: Path, exclusions: Exclusions, report: Report) -> list[str]:
    """Skip the virtualenvs and `node_modules` of inactive releases. Active ones must start without network access.

    Returns the names of invalidated build records in `scratch`. The caller saves them, so that the restored platform
    rebuilds these releases.
    """
    records = []
    for app_name, release in sorted({(release.app, release.name) for release in state.releases.values()}):
        if release in directories_in_use(state, app_name):
            continue
        app, copy = AppFolder(home, app_name), AppFolder(scratch, app_name)
        try:
            directories = list(_dependencies(app.versions / release, source_of(app, release)[0]))
            copy.built.mkdir(parents=True, exist_ok=True)
            shutil.copy(app.built / release, copy.built)
        except OSError, ValueError:  # without build records, the release could not be rebuilt
            continue
        if directories:
            invalidate(copy, release)
            records.append((copy.built / release).relative_to(scratch).as_posix())
        for directory in directories:
            name = f"{Layout.APPS}/{app_name}/{directory.relative_to(app.path).as_posix()}"
            exclusions.paths.add(name)
            report.omit(name, "inactive release; rebuilt after a restore", expected=True)
    exclusions.paths.update(records)
    return records


def _dependencies(release: Path, source: list[str]) -> Iterator[Path]:
    source_directories = {release / parent for name in source for parent in Path(name).parents}
    for directory, subdirectories, names in os.walk(release):
        path = Path(directory)
        if (ENVIRONMENT in names or path.name == "node_modules") and path not in source_directories:
            subdirectories.clear()
            yield path


def unsaved_files(path: str, exclusions: Exclusions) -> Iterator[str]:
    """The files at or below a path that are neither saved as configuration nor part of a stage's target."""
    if path in exclusions.report.config_files or os.path.realpath(path) in exclusions.target_files:
        return
    if _OWN_FILE.fullmatch(Path(path).name) or is_archive_scratch(Path(path).parent, Path(path).name):
        return
    if os.path.islink(path) or not os.path.isdir(path):
        yield path
        return
    try:
        children = os.listdir(path)
    except OSError:
        yield path
        return
    for child in children:
        yield from unsaved_files(os.path.join(path, child), exclusions)


def report_unmanaged(home: Path, state: State, exclusions: Exclusions, report: Report) -> None:
    """Report files that others have put into the home. It may be a login directory, so dotfiles such as `.cache` are
    expected unless a unit refers to them.
    """
    units = msgspec.json.encode(state.spec.units if state.spec is not None else {}).decode()
    for path in sorted(home.iterdir()):
        if path.name in TOPS or str(path) in report.config_files or exclusions.skips(path.name):
            continue
        if not any(unsaved_files(str(path), exclusions)) and exclusions.has_target_in(str(path)):
            continue
        if (path.is_dir() or path.is_file()) and not is_artifact(path.name):
            is_used = any(f"{prefix}/{path.name}" in units for prefix in ("${home}", "$HOME", "~", home))
            is_config = state.spec is not None and state.spec.root == str(path)  # see `config_files.py`
            if not is_config:
                expected = path.name.startswith(".") and not is_used
                report.omit(path.name, "in the home, but not in a `${data_dir}`", expected=expected)


def report_external(home: Path, state: State, exclusions: Exclusions, report: Report) -> None:
    """Report data that other servers hold. Their addresses may contain passwords, so only the scheme is shown."""
    engines = state.spec.engines if state.spec is not None else {}
    addresses = {"topics": engines.get("streams", ""), "values": engines.get("values", "")}
    if (home / Layout.NODE_IDENTITY).exists():
        if has_hosted_topics(home, state) and not exclusions.skips("topics"):
            _report_hosted_topics(home, state, report)
        reason = "each node holds its own data; run `hw backup` on every node"
        report.omit("other nodes", reason, expected=True)
        try:
            store = read_store_location(home)
        except Corrupt as error:
            report.omit("shared store", error.message)
        else:
            addresses["shared store"] = store.place.address if store is not None else ""
    if service := hosting_service(addresses.get("shared store", "")):
        del addresses["shared store"]
        if (member := state.unit(f"main/{service}")) is None or member.data is None:
            report.omit("shared store", f"held by the members of {service}; back up one of them", expected=True)
    for name, address in addresses.items():
        if address and not address.startswith("embedded"):
            reason = f"held by an external {address.partition(':')[0]} server; back it up with that server's tools"
            report.omit(name, reason, expected=True)


def _report_hosted_topics(home: Path, state: State, report: Report) -> None:
    """The topics are saved only by the snapshot of a member that is in sync."""
    kafka = topic_location.read(home).kafka
    assert kafka is not None
    member = state.unit(f"main/{kafka.service}")
    if member is None or member.data is None:
        report.omit("topics", f"held by the members of {kafka.service}; back up one of them", expected=True)
    elif member.data.snapshot is None:
        report.omit("topics", f"held by {kafka.service}; run `hw service upgrade {kafka.service}` to include them")
    elif member.full_name not in report.snapshots:
        report.omit("topics", f"this member of {kafka.service} is not running or not in sync, so it may lack records")


def has_hosted_topics(home: Path, state: State) -> bool:
    """Whether `hw topic migrate` has moved this node's topics, so that their files in the home are obsolete."""
    engine = (state.spec.engines if state.spec is not None else {}).get("streams") or "embedded"
    return (home / Layout.NODE_IDENTITY).exists() and topic_location.read(home).engine(engine) != engine
