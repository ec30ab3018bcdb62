"""Searches signals by device, field, label or unit. Pure.

A catalog never changes, and has one line of text for each signal, so a search is one scan for each word. `live.py`
fills one with the devices of a node, and `historian/search/` another with the keys in archives.
"""

from collections.abc import Generator, Iterable, Sequence
from functools import cache
from operator import itemgetter
from typing import NamedTuple

from msgspec.structs import replace

from headworks.model.search import Search, fold, searchable
from headworks.model.signals.catalog import FoundSignals, SignalDetails, SignalQuery, SignalRef, SignalType
from headworks.model.signals.devices import Labels
from headworks.signals.index import natural

SIGNALS_MAX = 500_000  # in one catalog
STEP_SIGNALS = 200


class CatalogField(NamedTuple):
    name: str
    type: SignalType
    unit: str


class CatalogDevice(NamedTuple):
    """`key` and `labels` have no secrets. `stage` and `stored_key` find a live device again."""

    topic: str
    key: str
    node: str
    labels: Labels
    fields: Sequence[CatalogField]
    stage: str = ""
    stored_key: str = ""


class Matches(NamedTuple):
    """The first of `total` matches."""

    signals: list[tuple[CatalogDevice, CatalogField]]
    total: int


class SignalCatalog:
    """Use `build`. Unless it `is_complete`, the limit has cut it short."""

    def __init__(self) -> None:
        self.is_complete = True
        self._lines = list[str]()
        self._devices = list[CatalogDevice]()  # of each line
        self._fields = list[CatalogField]()

    @classmethod
    def build(cls, devices: Iterable[CatalogDevice]) -> Generator[None, None, SignalCatalog]:
        """Yields about once a millisecond, so that the caller can do other work."""
        catalog, positioned, count = cls(), list[tuple[str, CatalogDevice]](), 0
        for device in devices:
            if count + len(device.fields) > SIGNALS_MAX:
                catalog.is_complete = False
                break
            positioned.append((_device_position(device.key, device.topic, device.node), device))
            before, count = count, count + max(1, len(device.fields))
            if before // STEP_SIGNALS != count // STEP_SIGNALS:
                yield
        positioned.sort(key=itemgetter(0))
        field_position = cache(lambda field: natural(field.name))
        for _, device in positioned:
            before = len(catalog._lines)
            catalog._add(device, sorted(device.fields, key=field_position))
            if before // STEP_SIGNALS != len(catalog._lines) // STEP_SIGNALS:
                yield
        return catalog

    def _add(self, device: CatalogDevice, fields: Sequence[CatalogField]) -> None:
        self._lines += _lines(device, fields)
        self._devices += [device] * len(fields)
        self._fields += fields

    def search(self, text: str, limit: int) -> Matches:
        """The signals that match every word, in the order of `joined_signals`."""
        numbers = Search(text).select(self._lines)
        name = f"{fold(text.strip())}\t"
        exact = [number for number in numbers if self._lines[number].startswith(name)] if "." in name else []
        first = list(dict.fromkeys([*exact[:limit], *numbers[:limit]]))[:limit]
        return Matches([(self._devices[number], self._fields[number]) for number in first], len(numbers))


def search_among(signals: Sequence[SignalDetails], query: SignalQuery) -> FoundSignals:
    """Search a few signals without a catalog."""
    lines = list[str]()
    for item in signals:
        device = CatalogDevice(item.topic, item.key, item.node, item.labels, ())
        lines += _lines(device, [CatalogField(item.field, item.type, item.unit)])
    matches = [signals[number] for number in Search(query.search).select(lines)]
    return joined_signals([FoundSignals(matches, len(matches))], query)


def joined_signals(parts: Sequence[FoundSignals], query: SignalQuery) -> FoundSignals:
    """Combine the results of several catalogs. The signal whose name is the whole search text comes first.

    A signal that several have is listed once, preferably with its newest reading. Parts may also overlap beyond their
    listed signals, so `total` is only a lower bound if it exceeds the limit.
    """
    distinct = dict[SignalRef, SignalDetails]()
    for signal in (signal for part in parts for signal in part.signals):
        other = distinct.setdefault(signal.ref, signal)
        if other is not signal:
            newest, older = (signal, other) if (signal.at or 0) > (other.at or 0) else (other, signal)
            distinct[signal.ref] = replace(newest, type=older.type) if newest.type == "unknown" else newest
    name = fold(query.search.strip())

    def position(item: SignalDetails) -> tuple[bool, str, str]:
        is_exact = fold(f"{item.key}.{item.field}") == name
        return not is_exact, _device_position(item.key, item.topic, item.node), natural(item.field)

    signals = sorted(distinct.values(), key=position)
    return FoundSignals(
        signals if query.signals is not None else signals[: query.limit],
        total=max([len(signals), *(part.total for part in parts if part.total > len(part.signals))]),
        pending=any(part.pending for part in parts),
        warning="; ".join(dict.fromkeys(part.warning for part in parts if part.warning)),
    )


def _lines(device: CatalogDevice, fields: Iterable[CatalogField]) -> list[str]:
    rest = searchable((device.topic, device.node), device.labels)
    return [fold(f"{device.key}.{field.name}\t{field.unit}\t") + rest for field in fields]


def _device_position(key: str, topic: str, node: str) -> str:
    return f"{natural(key)}\0{key}\0{topic}\0{node}"


def type_of(value: object) -> SignalType:
    """The type of a reading."""
    if isinstance(value, bool):
        return "boolean"
    if isinstance(value, int | float):
        return "number"
    return "unknown" if value is None else "text"
