"""Derives the declared readers of this node (`streams/declared_readers.py`), and stores them for the broker.

The file also keeps what the configuration does not show: the groups that stages have reported, whose names may depend
on variables, and the groups that units have registered.
"""

import hashlib
import threading
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from headworks.connector_api.registry import ARCHIVE_KINDS, connectors_of
from headworks.errors import Refused, Unavailable
from headworks.foundation import files
from headworks.home import Layout
from headworks.model.scheduling.triggers import Data
from headworks.model.specs import UnitSpec
from headworks.model.stage.specs import SHARED, StageSpec, is_topic, without_topic_options
from headworks.nodes.topic_location import is_triggered_by_shared
from headworks.streams.declared_readers import DeclaredReaders, DeclaredStage

GROUPS_MAX = 100  # that one unit can register


def declared_readers(units: Iterable[UnitSpec], before: DeclaredReaders, *, shared: bool, own: bool) -> DeclaredReaders:
    """The readers of one broker, which has the `shared` topics, the node's `own` ones, or both. Pure."""
    names, stages, triggers = dict[str, str](), dict[str, DeclaredStage](), dict[str, tuple[str, ...]]()
    for unit in units:
        names[f"{unit.app}.{unit.name}"] = unit.full_name
        if (stage := unit.stage) is not None:
            name, digest = stage.position_name(unit.app, unit.name), targets_digest(stage)
            groups = known.groups if (known := before.stages.get(name)) and known.digest == digest else ()
            is_archive = any(address.kind in ARCHIVE_KINDS for _, address, _ in connectors_of(stage))
            stages[name] = DeclaredStage(
                _source_topic(stage, shared, own), len(stage.targets), groups, digest, is_archive
            )
            names[name] = unit.full_name
        topics = {trigger.topic for trigger in unit.triggers if isinstance(trigger, Data) and trigger.absent_s is None}
        if topics and (shared if is_triggered_by_shared(unit) else own):
            triggers[unit.full_name] = tuple(sorted(topics))
    present = set(names.values())
    registered = {group: unit for group, unit in before.groups.items() if unit in present}
    return replace(before, units=names, groups=registered, stages=stages, triggers=triggers)


def targets_digest(stage: StageSpec) -> str:
    """Return a digest that changes whenever a stage's groups may change."""
    return hashlib.blake2b(msgspec.json.encode(stage.targets), digest_size=8).hexdigest()


def _source_topic(stage: StageSpec, shared: bool, own: bool) -> str:
    """A name with a variable matches no topic, so that stage counts once it has a position."""
    source = without_topic_options(stage.source)
    if source.startswith(f"{SHARED}:"):
        return source.removeprefix(f"{SHARED}:") if shared else ""
    return source if own and is_topic(source.replace("${", "").replace("label:", "").replace("}", "")) else ""


class ReaderRegistry:
    """The file `runtime/broker/readers`. Thread-safe; all methods may write."""

    def __init__(self, home: Path) -> None:
        self._path, self._lock = home / Layout.BROKER_READERS, threading.RLock()
        self._stored: DeclaredReaders | None = None
        with suppress(OSError, msgspec.DecodeError):
            self._stored = msgspec.json.decode(self._path.read_bytes(), type=DeclaredReaders)
        self.readers = self._stored or DeclaredReaders()

    def declare(self, units: Iterable[UnitSpec], *, has_own_topics: bool) -> None:
        """Apply a configuration. `has_own_topics`: the shared topics are in another broker."""
        with self._lock:
            self.readers = declared_readers(units, self.readers, shared=not has_own_topics, own=True)
            self._try_to_store()

    def observe(
        self, groups: Mapping[tuple[str, str], tuple[str, ...]], cluster: tuple[tuple[str, ...], frozenset[str]] | None
    ) -> None:
        """Record the groups of running stages, keyed by position name and `targets_digest`.

        `cluster` holds the other nodes and the groups of edge nodes, or None while they are unknown.
        """
        with self._lock:
            stages = {
                name: replace(stage, groups=groups.get((name, stage.digest), stage.groups))
                for name, stage in self.readers.stages.items()
            }
            nodes, edge_groups = cluster or (self.readers.nodes, self.readers.edge_groups)
            self.readers = replace(self.readers, stages=stages, nodes=nodes, edge_groups=edge_groups)
            self._try_to_store()

    def register(self, unit: str, group: str) -> None:
        """Make a group a declared reader for as long as a unit is declared."""
        with self._lock:
            if not self.readers.unit_of(group):
                if sum(owner == unit for owner in self.readers.groups.values()) >= GROUPS_MAX:
                    raise Refused(f"cannot register another consumer group: a unit can have at most {GROUPS_MAX}")
                self.readers = replace(self.readers, groups={**self.readers.groups, group: unit})
            try:
                self._store()
            except OSError as error:
                raise Unavailable(f"cannot write {self._path}: {error.strerror}") from error

    def _try_to_store(self) -> None:
        with suppress(OSError):  # on a full disk, the next call tries again
            self._store()

    def _store(self) -> None:
        if self.readers != self._stored:
            self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            files.replace(self._path, msgspec.json.encode(self.readers), durable=True)
            self._stored = self.readers
