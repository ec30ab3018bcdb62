"""Answers the requests for charts of signals: a list from any topics, or those that a selection matches."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing
from math import inf
from typing import Any

from headworks.errors import Error
from headworks.historian.charts.downsampling import WIDTHS_MS
from headworks.historian.charts.histories import Histories, Location, Opened
from headworks.historian.charts.recent import Search
from headworks.historian.charts.request import (
    NAME_CHARS_MAX,
    SERIES_MAX,
    TIME_S_MAX,
    ChartRequest,
    Selection,
    TopicSignal,
)
from headworks.historian.charts.tracing import Series, traced, traced_matches
from headworks.history.series.points import Signal, Steps, Wanted
from headworks.history.series.reader import SeriesReader, Sources
from headworks.history.series.segments import Validity
from headworks.history.series.spool import Spool
from headworks.model.signals.device_values import UNSET_BEFORE_MS
from headworks.model.specs import PlatformSpec
from headworks.signals.moves import Move, former_keys
from headworks.signals.timelines import Timelines

ATTEMPTS_MAX = 5  # of a scan whose files are merged meanwhile
INTERVALS_PER_PIXEL_MAX = 2
OPEN_RANGE_MS = 86_400_000  # before now, for a list of signals without a start
Response = dict[str, Any]


def interval_ms(period: range, pixels: int) -> int:
    """The width of a chart's intervals."""
    return next(
        (width for width in WIDTHS_MS if width * INTERVALS_PER_PIXEL_MAX * pixels >= len(period)), WIDTHS_MS[-1]
    )


class Trend:
    """Serves one request."""

    def __init__(self, histories: Histories, request: ChartRequest, now_ms: int) -> None:
        self._histories, self._request, self._now_ms = histories, request, now_ms
        asked = request.period(now_ms / 1000)
        self._has_start, self._has_end = asked.start > (-TIME_S_MAX * 1000 if request.signals else 0), request.has_end
        self._asked = range(max(asked.start, UNSET_BEFORE_MS), asked.stop)
        stop_ms = asked.stop if self._has_end else max(now_ms, self._asked.start) + 1
        self._period = range(self._asked.start if self._has_start else stop_ms - OPEN_RANGE_MS, stop_ms)
        self._warnings = list[str]()

    def of_signals(self, platform: PlatformSpec) -> Steps[Response]:
        """A topic that cannot be read does not hide the others."""
        signals, series = self._request.signals, dict[TopicSignal, Series]()
        for topic in dict.fromkeys(signal.topic for signal in signals):
            own = {item: Signal(item.key, item.field, item.node) for item in signals if item.topic == topic}
            try:
                found = yield from self._topic_series(platform, topic, list(own.values()))
            except (Error, OSError) as error:
                nothing = SeriesReader(Sources(Spool()), Validity(Timelines()), self._period, self._now_ms)
                empty = yield from traced(nothing, list(own.values()), self._interval_ms)
                found = {signal: item | {"gaps": [], "error": str(error)} for signal, item in empty.items()}
            series |= {
                item: _named(found[signal], topic, signal, signal.key, item.field) for item, signal in own.items()
            }
        return self._response([series[signal] for signal in signals])

    def _topic_series(self, platform: PlatformSpec, topic: str, signals: list[Signal]) -> Steps[dict[Signal, Series]]:
        """A broken archive must not hide the current values. Only a `per_node` topic tells nodes apart."""
        client = self._histories.client
        alone = Location.of(client, platform, topic, with_archive=False)
        stored = {signal: signal if alone.per_node else signal._replace(node="") for signal in signals}
        search = Search.of(list(stored.values()))
        try:
            _, series = yield from self._traced(Location.of(client, platform, topic), search)
        except (Error, OSError) as error:
            _, series = yield from self._traced(alone, search)
            self._warnings.append(f"the chart shows only the topic {topic}, without its archive: {error}")
        return {signal: series[own] for signal, own in stored.items()}

    def of_selection(self, location: Location) -> Steps[Response]:
        """The series that have a reading or a value."""
        selection = self._request.selection
        opened, found = yield from self._traced(location, _search_of(selection))
        shown = [signal for signal in sorted(found) if found[signal]["last"]]
        devices = list(dict.fromkeys((signal.key, signal.node) for signal in shown))
        series = [
            _named(found[signal], location.topic, signal, key[:NAME_CHARS_MAX] if selection.by == "key" else "", field)
            for key, node in devices[:SERIES_MAX]
            for field in dict.fromkeys(selection.fields)
            if (signal := Signal(key, _bare(field), node)) in shown
        ]
        has_more = opened.has_more or len(devices) > SERIES_MAX
        return self._response(series) | {"has_more_series": has_more, "samples": opened.samples}

    def _traced(self, location: Location, search: Search) -> Steps[tuple[Opened, dict[Signal, Series]]]:
        """A scan may be abandoned, so it holds no lock on the archive, and starts again if a file vanishes."""
        fits_readings = not self._has_start and not search.signals
        attempts = ATTEMPTS_MAX
        while True:
            try:
                period = self._asked if fits_readings else self._period
                opened = yield from self._histories.search(location, search, period, self._now_ms)
                with closing(reader := opened.reader):
                    if fits_readings:
                        reader.period = self._period = yield from self._fitted(reader, opened.signals)
                    trace = traced if search.wanted.keys else traced_matches
                    series = yield from trace(reader, opened.signals, self._interval_ms)
                self._warnings += reader.warnings
                return opened, {
                    signal: item | _former_keys(opened.moves, signal.key, self._period)
                    for signal, item in series.items()
                }
            except FileNotFoundError:
                if not (attempts := attempts - 1):
                    raise

    def _fitted(self, reader: SeriesReader, signals: Sequence[Signal]) -> Steps[range]:
        """From the first to the last reading, or to now if a value is held until further notice."""
        if not (extent := (yield from reader.extent(signals))) or extent.start >= self._asked.stop:
            return self._period
        timings = (reader.validity_of(signal).timeline.timing_at(extent.stop) for signal in signals)
        is_known = any(timing.kind != "unknown" for timing in timings)
        return range(extent.start, min(self._asked.stop, max(extent.stop, self._now_ms if is_known else 0)))

    @property
    def _interval_ms(self) -> int:
        return interval_ms(self._period, self._request.pixels)

    def _response(self, series: list[Series]) -> Response:
        filled = [item for item in series if item["count"]]
        firsts, lasts = (item["first_at"] for item in filled), (item["last"][0] for item in filled)
        return {
            "series": series,
            "range": (self._period.start / 1000, self._period.stop / 1000),
            "now": self._now_ms / 1000,
            "interval_s": self._interval_ms / 1000,
            "count": sum(item["count"] for item in series),
            "extent": (min(firsts, default=inf), max(lasts, default=inf)),
            "skipped": 0,
            "has_more_series": False,
            "samples": [],
            "warning": "; ".join(dict.fromkeys(self._warnings)),
        }


def as_records(response: Response, request: ChartRequest, now_ms: int) -> Response:
    """Give the result of `downsampling.py` the shape of a trend. Nothing is known about the validity of records."""
    absent: Series = {"bands": [], "gaps": [], "start": None, "is_valid": None, "stats": None, "error": ""}
    series = [
        {
            "topic": request.topic,
            "key": item["name"],
            "node": item.get("node", ""),
            "name": item["name"],
            "field": item["field"],
            "last": item["last"],
        }
        | {"type": "number", "kind": "unknown", "draw": "records", "count": len(item["buckets"]), **absent}
        | {"points": list(_record_points(item["buckets"]))}
        for item in response["series"]
    ]
    return response | {"series": series, "range": request.zoom or response["extent"], "now": now_ms / 1000}


def _record_points(buckets: Iterable[tuple[float, float, float]]) -> Iterator[tuple[float, float, float, float]]:
    return ((time_s, low, high, high) for time_s, low, high in buckets)


def _named(series: Series, topic: str, signal: Signal, name: str, field: str) -> Series:
    return {"topic": topic, "key": signal.key, "node": signal.node, "name": name, "field": field, "error": ""} | series


def _former_keys(moves: Sequence[Move], key: str, period: range) -> Series:
    """Notes and alarm episodes keep the key from before a correction."""
    former = [
        {"key": name, "since": times.start / 1000, "until": times.stop / 1000}
        for name, times in former_keys(moves, key, period)
    ]
    return {"former_keys": former} if former else {}


def _bare(field: str) -> str:
    return field.removeprefix("value.")


def _search_of(selection: Selection) -> Search:
    keys = tuple(sorted(selection.exact_keys))
    wanted = Wanted(tuple(sorted(set(map(_bare, selection.fields)))), keys, "" if keys else selection.key_prefixes[0])
    names = selection.names if selection.by == "key" else ()
    return Search(wanted, pattern=selection.key, names=names, node=selection.node, has_samples=True)
