"""Converts the state in a store of formats 3 to 8 to format 9.

* Specs of `version: 1` are rewritten so that they keep their results (`specs.py`).
* Topics are closed to other users if all were shared, because that was also the default.
* Digests are recomputed, because the earlier ones depended on the release that had added each field. Each run gets the
  new digest of the spec that it was started with, so nothing restarts.

The conversion happens in memory. `system/loop/state_store.py` commits it together with the format, unless this version
is on trial. Until then, `ConvertedState.in_old_format` keeps each write readable for the previous release.
"""

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from headworks.config.run_environment import release_directories
from headworks.connector_api.claims import digest
from headworks.core.releases.deployed_apps import from_files
from headworks.errors import Refused
from headworks.foundation import files
from headworks.home import Layout
from headworks.migrations.specs import (
    FORMER_SHARED_TOPICS,
    Stored,
    current_address,
    current_unit,
    expanded_query,
    is_version_1,
    truncating_topic,
    truncating_unit,
)
from headworks.model.codec import decode_state
from headworks.model.digests import config_digest, run_digest
from headworks.model.keys import PLATFORM_KEY, instance_key, previous_key, release_key, spec_key, split_app_key
from headworks.model.releases.releases import OF_FILES, Release
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Instance
from headworks.records.sql.divisions import divides

_DIGEST = re.compile(rb'(?<=")[0-9a-f]{12,32}(?=")')


class ConvertedState:
    """The state in some entries of an older store. Raises the errors of `decode_state`."""

    def __init__(self, home: Path, entries: Iterable[tuple[str, bytes]]) -> None:
        self.home = home
        self._entries = dict(entries)
        self.state = decode_state(self._entries.items())
        self.keys: set[str] = set()  # of the entries to write or delete
        self.is_version_1 = is_version_1(self._stored(PLATFORM_KEY))
        self.closes_topics = self.state.spec is not None and self.state.spec.shared_topics == FORMER_SHARED_TOPICS
        self.version_1: set[str] = set()  # the applied stages of that version
        self.unreadable: dict[str, str] = {}  # those among them whose query could not be converted, and why
        self._unconverted: set[str] = set()  # the queries that are still of that version
        self._configs: dict[str, str] = {}  # the new digests of configurations, by the old ones
        self._old_runs: dict[str, str] = {}  # the old run digests, by the new ones
        self._queries: dict[str, str] = {}  # the new digests of queries, by the old ones
        self._convert_releases()
        self._convert_platform()
        self._convert_runs()

    def in_old_format(self, key: str, value: bytes | None) -> tuple[str, bytes | None]:
        """The key and the value with which the previous release reads an entry as this one does.

        Converted specs are valid in `version: 2`. The platform keeps its version, which decides only how it is queried.
        """
        section, name = split_app_key(key)
        if section == "previous":
            unit, _, new_digest = name.rpartition("/")
            key = previous_key(unit, self._old_runs.get(new_digest, new_digest))
        if value is None or not (key == PLATFORM_KEY or section in ("specs", "previous", "releases", "processes")):
            return key, value
        entry = msgspec.json.decode(value)
        for unit in _units_in(section, entry):
            if unit["stage"] is not None:
                unit["stage"]["edition"] = 1 if unit["stage"]["sql"] in self._unconverted else 2
        if key == PLATFORM_KEY:
            entry["edition"] = self._stored(key).get("edition", 1)
        old_digests = self._old_runs | {new: old for old, new in self._configs.items()}
        return key, _with_digests(msgspec.json.encode(entry), old_digests)

    def update_queries(self) -> None:
        """Update the digests by which stages notice an edit of their query. Stages need this even during a trial."""
        _replace_digests(self.home / Layout.STAGE_MEMORY, self._queries)

    def update_files(self) -> None:
        """Update the files that refer to configurations. Call it before the commit, so that it is repeated."""
        _replace_digests(self.home / Layout.APPLIED_FILES, self._configs)
        _replace_digests(self.home / Layout.REMOTE_CHANGES / "replaced.index", self._configs)

    def _stored(self, key: str) -> Stored:
        stored: Stored = msgspec.json.decode(self._entries.get(key, b"{}"))
        return stored

    def _convert_releases(self) -> None:
        for release in list(self.state.releases.values()):
            key = release_key(release.id)
            self.state.releases[release.id] = self._release(release, self._stored(key))
            self.keys.add(key)

    def _release(self, release: Release, stored: Stored) -> Release:
        unreadable: dict[str, str] = {}
        units, elsewhere = (
            {name: self._unit(unit, stored_units[name], unreadable) for name, unit in specs.items()}
            for specs, stored_units in (
                (release.spec.units, stored["spec"]["units"]),
                (release.elsewhere, stored.get("elsewhere", {})),
            )
        )
        spec = replace(_with_current_settings(release.spec, stored["spec"]), units=units)
        release = replace(release, spec=spec, elsewhere=elsewhere)
        for name, reason in unreadable.items():
            release = replace(release, unusable=f"the query of {name}, of `version: 1`, cannot be converted: {reason}")
        if release.app != OF_FILES or not spec.digest:  # the record of a configuration may lack its settings
            return release
        spec = self._with_digest(spec, spec)
        return replace(release, spec=spec, digest=spec.digest)

    def _unit(self, unit: UnitSpec, stored: Stored, unreadable: dict[str, str]) -> UnitSpec:
        """Convert a unit. If its query cannot be read, it stays as it is, and `unreadable` gets the reason."""
        unit = current_unit(unit)
        if not is_version_1(stored.get("stage")):
            return unit
        try:
            return truncating_unit(unit, release_directories(str(self.home), unit))
        except Refused as error:
            unreadable[unit.full_name] = error.message
            self._unconverted.add(stored["stage"]["sql"])
            return unit

    def _convert_platform(self) -> None:
        state = self.state
        if state.spec is None:
            return
        units = {name: self._applied_unit(unit) for name, unit in state.spec.units.items()}
        state.spec = replace(_with_current_settings(state.spec, self._stored(PLATFORM_KEY)), units=units)
        self.keys |= {PLATFORM_KEY, *map(spec_key, units)}
        if state.spec.digest:
            state.spec = self._with_digest(state.spec, from_files(state) or state.spec)
        for release in list(state.releases.values()):
            if release.app == OF_FILES and release.digest in self._configs:
                state.releases[release.id] = replace(release, digest=self._configs[release.digest])

    def _applied_unit(self, unit: UnitSpec) -> UnitSpec:
        stored = self._stored(spec_key(unit.full_name))
        if is_version_1(stored.get("stage")):
            self.version_1.add(unit.full_name)
        converted = self._unit(unit, stored, self.unreadable)
        with suppress(Refused):
            self._note_query(unit, converted)
        return converted

    def _note_query(self, unit: UnitSpec, converted: UnitSpec) -> None:
        """In version 2, the digest of a query with `/` had a further part. See `stage/capture/query_watch.py`."""
        directories = release_directories(str(self.home), unit)
        old, new = expanded_query(unit, directories), expanded_query(converted, directories)
        if divides(old):
            version = [] if unit.full_name in self.version_1 else ["version 2"]
            self._queries[digest(*old.split(), *version)] = digest(*new.split())

    def _with_digest(self, spec: PlatformSpec, declared: PlatformSpec) -> PlatformSpec:
        self._configs[spec.digest] = config_digest(declared)
        return replace(spec, digest=self._configs[spec.digest])

    def _convert_runs(self) -> None:
        state = self.state
        previous_digests = {name: self._convert_previous(name) for name in list(state.previous)}
        applied = {name: run_digest(unit) for name, unit in state.spec.units.items()} if state.spec else {}
        for instance in list(state.instances.values()):
            digests = dict(previous_digests.get(instance.unit, {}))
            newest = instance.run or instance.last
            if newest is not None and instance.unit in applied:
                digests.setdefault(newest.digest, applied[instance.unit])  # any other spec in use is a previous one
            state.instances[instance.name] = _with_run_digests(instance, digests)
            self._old_runs |= {new: old for old, new in digests.items()}
            self.keys.add(instance_key(instance.name))

    def _convert_previous(self, name: str) -> dict[str, str]:
        """Convert the previous specs of a unit, and return their new digests by the old ones."""
        specs = self.state.previous.pop(name)
        digests = {}
        for old, previous in specs.items():
            unit = self._unit(previous.unit, self._stored(previous_key(name, old))["unit"], {})
            digests[old] = new = run_digest(unit)
            self.state.previous.setdefault(name, {})[new] = replace(previous, unit=unit)
            self.keys |= {previous_key(name, old), previous_key(name, new)}
            self._old_runs[new] = old
        return digests


def _with_current_settings(spec: PlatformSpec, stored: Stored) -> PlatformSpec:
    """Convert a platform, apart from its units."""
    topics = {
        name: truncating_topic(topic) if is_version_1(stored["topics"][name].get("schema")) else topic
        for name, topic in spec.topics.items()
    }
    engines = {name: current_address(address) for name, address in spec.engines.items()}
    shared_topics = () if spec.shared_topics == FORMER_SHARED_TOPICS else spec.shared_topics
    return replace(spec, topics=topics, engines=engines, shared_topics=shared_topics)


def _with_run_digests(instance: Instance, digests: Mapping[str, str]) -> Instance:
    run, last = (
        run and replace(run, digest=digests.get(run.digest, run.digest)) for run in (instance.run, instance.last)
    )
    return replace(instance, run=run, last=last, keeps=digests.get(instance.keeps, instance.keeps))


def _units_in(section: str, entry: Any) -> list[Any]:
    """The unit specs in a decoded entry."""
    match section:
        case "specs":
            return [entry]
        case "previous":
            return [entry["unit"]]
        case "releases":
            return [*entry["spec"]["units"].values(), *entry["elsewhere"].values()]
    return []


def _with_digests(content: bytes, digests: Mapping[str, str]) -> bytes:
    """Replace the JSON strings that are keys of `digests`."""
    return _DIGEST.sub(lambda old: digests.get(old[0].decode(), old[0].decode()).encode(), content)


def _replace_digests(path: Path, digests: Mapping[str, str]) -> None:
    with suppress(FileNotFoundError):
        content = path.read_bytes()
        if (updated := _with_digests(content, digests)) != content:
            files.replace(path, updated, durable=True, mode=path.stat().st_mode & 0o777)
