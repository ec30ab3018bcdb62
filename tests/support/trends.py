"""Trends of an `ArchivedTopic`, in process."""

from contextlib import closing, contextmanager, nullcontext
from types import SimpleNamespace

from headworks.foundation.redact import Redactor
from headworks.historian.charts.histories import Collection, Location, Opening, Resources
from headworks.historian.charts.recent import Search
from headworks.historian.charts.tracing import traced
from headworks.historian.reports.running import finished
from headworks.history.series.points import PointsCache
from headworks.signals.timelines import Timelines
from support.history import at


@contextmanager
def opened(history, search, period, *, sources=(), cache=None, has_archive=True, per_node=False, secrets=()):
    """`search` may be a list of signals. The `sources` are those of `spans.py`."""
    for source in sources:
        source.topics = {history.topic: "copied"}
    archive = SimpleNamespace(history=lambda *_: nullcontext(history.snapshot()), warning="")
    location = Location(history.topic, archive if has_archive else None, per_node)
    collection = Collection(sources, frozenset(Timelines(sources, history.topic).null_marking_keys))
    search = search if isinstance(search, Search) else Search.of(search)
    opening = Opening(location, search, period, Resources(collection, cache or PointsCache(), Redactor(secrets)))
    result = finished(opening.run(history.cluster, at(20)))
    with closing(result.reader):
        yield result


def trend(history, search, period, width_ms, **options):
    """The series of each signal."""
    with opened(history, search, period, **options) as (reader, signals, *_):
        return finished(traced(reader, signals, width_ms))


def segments(history, signal, period, **options):
    with opened(history, [signal], period, **options) as (reader, *_):
        return [segment for part in reader.segments(signal) for segment in part]


def summary_files(history):
    return sorted(history.path.glob("*+summaries/*/*"))
