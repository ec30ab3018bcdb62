"""Answers the console's searches in the archives of this node. Read first: `signals/catalog.py`.

Each request continues the pending work for one time slice, and searches what is known by then.
"""

import math
import time
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import closing
from hashlib import blake2b
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from headworks.client import Client
from headworks.client.store_file import stored_units
from headworks.config.known_secrets import KnownSecrets
from headworks.connector_api.topic_archives import topic_archives
from headworks.errors import Corrupt, Error, NotFound
from headworks.foundation.redact import Redactor
from headworks.historian.queries.cache import QueryCache
from headworks.history.archives import required_archive
from headworks.model.signals.catalog import FoundSignals, SignalDetails, SignalQuery, SignalRef
from headworks.model.signals.devices import Labels
from headworks.model.specs import PlatformSpec
from headworks.model.stage.specs import is_topic, without_topic_options
from headworks.operations.applied_spec import applied_spec
from headworks.signals.catalog import SIGNALS_MAX, CatalogDevice, CatalogField, SignalCatalog, joined_signals
from headworks.signals.index import redacted
from headworks.signals.labels import topic_labels
lazy from headworks.historian.search.contents import ArchiveContents, FieldsOfSeries
lazy from headworks.history.files.row_groups import ANY_TIME
lazy from headworks.history.files.series_keys import origin_of, record_key

SLICE_S = 0.3
REUSE_S_MIN, REUSE_FACTOR = 2.0, 20  # of the time that listing the files has taken
FIRST_RESULTS_S = 1.0  # of reading files; then twice as long each time
ATTEMPTS_MAX = 5  # while files are merged


class _TopicSignals:
    """The catalog of one topic, for one configuration and one set of secrets."""

    def __init__(self, home: Path, platform: PlatformSpec, topic: str, redactor: Redactor) -> None:
        self._home, self._platform, self._topic, self._redactor = home, platform, topic, redactor
        self._labels = topic_labels(platform.units.values(), platform.topics.values(), topic)
        self._units = _declared_units(platform, topic)
        self._contents: ArchiveContents | None = None
        self._shown: FieldsOfSeries | None = None
        self._steps: Iterator[None] | None = None
        self._current_until = 0.0
        self._devices = dict[tuple[str, str], CatalogDevice]()  # by key and node
        self.catalog, self.warning = SignalCatalog(), ""

    def advance(self, deadline: float) -> bool:
        """Work until a time on the monotonic clock, and return whether the catalog is current."""
        if self._steps is None and time.monotonic() > self._current_until:
            self._steps = self._refresh()
        for _ in self._steps or ():
            if time.monotonic() > deadline:
                return False
        self._steps = None
        return True

    def _refresh(self) -> Iterator[None]:
        self.warning, listing_s = "", 0.0
        for _ in range(ATTEMPTS_MAX):
            try:
                listing_s = yield from self._read_files()
                break
            except FileNotFoundError:
                continue
            except (Error, OSError) as error:
                self.warning = f"cannot search the archive of {self._topic}: {error}"
                break
        self._current_until = time.monotonic() + max(REUSE_S_MIN, REUSE_FACTOR * listing_s)

    def _read_files(self) -> Generator[None, None, float]:
        """Returns the duration of the listing."""
        archive = required_archive(self._home, self._platform, self._topic)  # which checks the extra
        name = f"{self._topic} {archive.name} {self._labels.per_node} {self._labels.fields}"
        cache_key = f"signals-1-{blake2b(name.encode(), digest_size=12).hexdigest()}"
        if self._contents is None:
            with closing(QueryCache(self._home)) as cache:
                cached = cache.get(cache_key) or b""
            self._contents = ArchiveContents(cached, per_node=self._labels.per_node, label_names=self._labels.fields)
        contents, started_at = self._contents, time.monotonic()
        try:
            with archive.snapshot(ANY_TIME) as snapshot:
                unread = contents.unread(snapshot.files)
        except NotFound:  # it has no files
            unread = contents.unread([])
        listing_s, interval_s = time.monotonic() - started_at, FIRST_RESULTS_S
        for file in unread:
            try:
                yield from contents.read(snapshot.storage, file)
            except Corrupt as error:
                self.warning = f"cannot search the whole archive of {self._topic}: {error}"
            if file is unread[-1] or time.monotonic() - started_at > interval_s:
                with closing(QueryCache(self._home)) as cache:
                    cache.put(cache_key, contents.encoded())
                yield from self._show(contents.fields())
                interval_s = 2 * (time.monotonic() - started_at)
        yield from self._show(contents.fields())
        return listing_s

    def _show(self, fields: FieldsOfSeries) -> Iterator[None]:
        if fields == self._shown:
            return
        by_series, devices = (yield from fields.by_series()), dict[tuple[str, str], CatalogDevice]()

        def described() -> Iterator[CatalogDevice]:
            for series, by_name in by_series.items():
                device = self._device(record_key(series), origin_of(series), by_name, fields.labels.get(series, {}))
                devices[device.key, device.node] = device
                yield device

        self.catalog = yield from SignalCatalog.build(described())
        self._devices, self._shown = devices, fields

    def _device(
        self, stored_key: str, node: str, by_name: Mapping[str, CatalogField], in_rows: Labels
    ) -> CatalogDevice:
        ((_, key, labels),) = redacted({stored_key: in_rows | self._labels.last_listed(stored_key)}, self._redactor)
        fields = [
            CatalogField(self._redactor.known(name), type, self._redactor.known(unit) or self._units.get(name, ""))
            for name, type, unit in by_name.values()
            if name not in labels and name not in self._labels.fields
        ]
        return CatalogDevice(self._topic, key, node, labels, fields)

    def signals(self) -> Iterator[SignalDetails]:
        """All signals of the catalog."""
        return (_signal(device, field) for device in self._devices.values() for field in device.fields)

    def look_up(self, ref: SignalRef) -> SignalDetails | None:
        """None unless the archive has it."""
        device = self._devices.get((ref.key, ref.node if self._labels.per_node else ""))
        fields = (field for field in (device.fields if device else ()) if field.name == ref.field)
        return next((replace(_signal(device, field), node=ref.node) for field in fields if device), None)


class SignalSearch:
    """The catalogs of all archived topics."""

    def __init__(self, home: Path) -> None:
        self._client = Client(home).at_once()
        self._secrets = KnownSecrets(home, lambda: stored_units(home))
        self._topics = dict[str, _TopicSignals]()
        self._basis: tuple[PlatformSpec, tuple[str, ...]] | None = None
        self._configured_until = 0.0

    def respond(self, line: bytes) -> dict[str, Any]:
        """Answer a `SignalQuery` with `FoundSignals`."""
        query = msgspec.json.decode(line, type=SignalQuery)
        self._configure()
        deadline, parts = time.monotonic() + SLICE_S, list[FoundSignals]()
        for name, topic in self._topics.items():
            refs = [ref for ref in query.signals or () if ref.topic == name]
            if query.signals is not None and not refs:
                continue
            is_pending = not topic.advance(deadline)
            if refs:
                signals = list(filter(None, map(topic.look_up, refs)))
                total = len(signals)
            else:
                matches, total = topic.catalog.search(query.search, query.limit)
                signals = [_signal(device, field) for device, field in matches]
            parts.append(FoundSignals(signals, total, is_pending, _warning(name, topic)))
        found = replace(joined_signals(parts, query), total=sum(part.total for part in parts))
        return msgspec.structs.asdict(found)

    def archived(self, warn: Callable[[str], None]) -> Iterator[SignalDetails]:
        """All signals of the archives, however long it takes to find them."""
        self._configure()
        for name, topic in self._topics.items():
            topic.advance(math.inf)
            if warning := _warning(name, topic):
                warn(warning)
            yield from topic.signals()

    def _configure(self) -> None:
        started_at, redactor = time.monotonic(), self._secrets.redactor()
        if started_at < self._configured_until and self._basis and self._basis[1] == redactor.secrets:
            return
        platform = applied_spec(self._client)
        if (basis := (platform, redactor.secrets)) != self._basis:
            topics = filter(is_topic, topic_archives(platform.units.values()))
            self._topics = {topic: _TopicSignals(self._client.home, platform, topic, redactor) for topic in topics}
            self._basis = basis
        self._configured_until = time.monotonic() + max(REUSE_S_MIN, REUSE_FACTOR * (time.monotonic() - started_at))


def _warning(name: str, topic: _TopicSignals) -> str:
    is_cut = not topic.catalog.is_complete
    return f"only {SIGNALS_MAX:,} archived signals of {name} are searched" if is_cut else topic.warning


def _signal(device: CatalogDevice, field: CatalogField) -> SignalDetails:
    return SignalDetails(
        device.topic, device.key, field.name, device.node, field.type, field.unit, device.labels, (), "archive"
    )


def _declared_units(platform: PlatformSpec, topic: str) -> dict[str, str]:
    """The units of the fields that stages write to a topic, unless they disagree."""
    declared = dict[str, set[str]]()
    for stage in (unit.stage for unit in platform.units.values() if unit.stage):
        if topic in map(without_topic_options, stage.targets):
            for field, unit in stage.units.items():
                declared.setdefault(field, set()).add(unit)
    return {field: units.pop() for field, units in declared.items() if len(units) == 1}
