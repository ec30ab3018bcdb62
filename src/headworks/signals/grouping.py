"""Selects the keys of a report, and finds the group of each. Pure.

A label comes from the report's list, from the lists of the topic's sources, or else from a field of the readings. The
value of a field lasts until the key's next one, so a device can change its line or crew at any time.

A key that has dates in a list counts only while one of its rows is valid, and has the labels of that row.
"""

import re
from collections.abc import Sequence
from fnmatch import fnmatchcase
from functools import cache, cached_property
from itertools import pairwise

import msgspec

from headworks.connector_api.lists.dates import ALWAYS
from headworks.connector_api.lists.device_lists import unpack
from headworks.connector_api.lists.titles import normal_title
from headworks.model.history.reports import KEY, ReportSpec
from headworks.model.label_selectors import fits_labels, read_label
from headworks.model.signals.devices import Labels
from headworks.signals.labels import DatedLabels, TopicLabels, dated_labels, label_text

PREFIXES_MAX = 64
Group = tuple[str, ...]  # a value for each of `Grouping.names`; empty if a device lacks the label


class Grouping:
    """`listed` has the keys that the report expects even without readings."""

    def __init__(self, report: ReportSpec, topic: TopicLabels) -> None:
        self._report, self._topic = report, topic
        rows = unpack(report.listed)
        self.listed = {row["name"]: {name: label_text(cell) for name, cell in row.items()} for row in rows}
        self.names = tuple(name for name in report.by if name not in report.splits)
        used = {*self.names, *(read_label(selector).name for selector in report.labels)} - {KEY}
        self._dated = dated_labels(report.dated_rows)
        in_lists = {name for labels in (*rows[:1], *topic.listed.values()) for name in labels}
        in_lists.update(name for row in unpack(report.dated_rows)[:1] for name in row)
        in_lists.update(name for entries in topic.dated.values() for entry in entries for name in entry.labels)
        self._columns = {  # by the title that the list has in its file
            name: normal_title(name) for name in used - in_lists - {*topic.fields} if normal_title(name) in in_lists
        }
        used -= self._columns.keys()
        self.fields = sorted(name for name in used if name not in in_lists or name in topic.fields)
        self.selects = cache(self._selects)

    @property
    def prefixes(self) -> list[str]:
        """Each selected key starts with one of these. Empty if all are selected."""
        prefixes = [*self.listed, *(re.split(r"[*?\[]", pattern)[0] for pattern in self._report.patterns)]
        return prefixes if len(prefixes) <= PREFIXES_MAX else [""]

    @cached_property
    def known(self) -> set[str]:
        """The keys that any list has."""
        return {*self.listed, *self._topic.listed, *self._topic.dated}

    @property
    def edges(self) -> set[int]:
        """The times at which a row of a selected key begins or ends."""
        return {edge for key in filter(self.selects, {*self._dated, *self._topic.dated}) for edge in self.edges_of(key)}

    def edges_of(self, key: str) -> list[int]:
        """The times at which a row of this key begins or ends, in order."""
        entries = (*self._dated.get(key, ()), *self._topic.dated.get(key, ()))
        return sorted(
            {edge for period, _ in entries for edge in (period.start, period.stop)} - {ALWAYS.start, ALWAYS.stop}
        )

    def periods(self, key: str) -> list[DatedLabels]:
        """The periods in which a key counts, with its labels from the lists."""
        edges = pairwise([ALWAYS.start, *self.edges_of(key), ALWAYS.stop])
        labelled = ((range(start_ms, end_ms), self._list_labels(key, start_ms)) for start_ms, end_ms in edges)
        return [DatedLabels(period, labels) for period, labels in labelled if labels is not None]

    def _list_labels(self, key: str, time_ms: int) -> Labels | None:
        """None if a list has the key, but not at this time."""
        own = {name: label for name, label in self.listed.get(key, {}).items() if label}
        of_topic = (
            _valid_at(self._topic.dated[key], time_ms) if key in self._topic.dated else self._topic.listed.get(key, {})
        )
        of_report = _valid_at(self._dated[key], time_ms) if key in self._dated else {}
        return None if of_topic is None or of_report is None else of_topic | own | of_report

    def treatment(self, key: str, time_ms: int) -> tuple[bool, Group] | None:
        """Whether a key is expected, and its group as far as lists decide. None if they exclude it."""
        if not self.selects(key) or (labels := self._list_labels(key, time_ms)) is None:
            return None
        selectors = [selector for selector in self._report.labels if read_label(selector).name not in self.fields]
        group = self._group(key, labels, selectors)
        return None if group is None else (key in self.listed, group)

    def _selects(self, key: str) -> bool:
        patterns = self._report.patterns
        if not (self.listed or patterns):
            return True
        return key in self.listed or any(fnmatchcase(key, pattern) for pattern in patterns)

    def field_labels(self, text: str | None) -> Labels:
        """The labels in the JSON array of a run."""
        values = msgspec.json.decode(re.sub(r"(?<=[\[,])-?(NaN|Infinity)(?=[,\]])", "null", text)) if text else ()
        return {name: label for name, value in zip(self.fields, values, strict=False) if (label := label_text(value))}

    def group_of(self, key: str, labels: Labels) -> Group | None:
        """None if the report's selectors exclude the key."""
        return self._group(key, labels, self._report.labels)

    def _group(self, key: str, labels: Labels, selectors: Sequence[str]) -> Group | None:
        labels = labels | {title: labels[column] for title, column in self._columns.items() if column in labels}
        if not fits_labels(selectors, labels):
            return None
        return tuple(key if name == KEY else labels.get(name, "") for name in self.names)


def _valid_at(entries: Sequence[DatedLabels], time_ms: int) -> Labels | None:
    """Of the rows of several lists, the first takes precedence."""
    valid = [labels for period, labels in entries if time_ms in period]
    return {name: label for labels in reversed(valid) for name, label in labels.items()} if valid else None
