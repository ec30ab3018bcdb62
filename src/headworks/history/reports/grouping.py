"""Selects the keys of a report, and finds the group of each. Pure.

A label comes from the report's list, from the lists of the topic's sources, or else from a field of the readings. The
value of a field lasts until the key's next one, so a device can change its line or crew at any time.
"""

from __future__ import annotations

import re
from fnmatch import fnmatchcase
from functools import cache

import msgspec

from headworks.connector_api.lists.device_lists import unpack
from headworks.connector_api.lists.titles import normal_title
from headworks.history.reports.readings import KeyFilter
from headworks.model.history.reports import KEY, SHIFT, ReportSpec
from headworks.model.label_selectors import fits_labels, read_label
from headworks.model.signals.devices import Labels
from headworks.signals.labels import TopicLabels, label_text

PREFIXES_MAX = 64
Group = tuple[str, ...]  # a value for each of `Grouping.names`; empty if a device lacks the label


class Grouping:
    """`listed` has the keys that the report expects even without readings."""

    def __init__(self, report: ReportSpec, topic: TopicLabels) -> None:
        self._report, self._topic = report, topic
        rows = unpack(report.listed)
        self.listed = {row["name"]: {name: label_text(cell) for name, cell in row.items()} for row in rows}
        self.names = tuple(name for name in report.by if name != SHIFT)
        used = {*self.names, *(read_label(selector).name for selector in report.labels)} - {KEY}
        in_lists = {name for labels in (*rows[:1], *topic.listed.values()) for name in labels}
        self._columns = {  # by the title that the list has in its file
            name: normal_title(name) for name in used - in_lists - {*topic.fields} if normal_title(name) in in_lists
        }
        used -= self._columns.keys()
        self.fields = sorted(name for name in used if name not in in_lists or name in topic.fields)
        self.selects = cache(self._selects)

    @property
    def key_filter(self) -> KeyFilter:
        """Ignores labels, so that editing a list does not outdate the cache."""
        if not (self.listed or self._report.patterns):
            return KeyFilter()
        prefixes = [*self.listed, *(re.split(r"[*?\[]", pattern)[0] for pattern in self._report.patterns)]
        return KeyFilter(self.selects, prefixes if len(prefixes) <= PREFIXES_MAX else [""])

    def _selects(self, key: str) -> bool:
        patterns = self._report.patterns
        if not (self.listed or patterns):
            return True
        return key in self.listed or any(fnmatchcase(key, pattern) for pattern in patterns)

    def field_labels(self, text: str | None) -> Labels:
        """The labels in the JSON array of a run."""
        values = msgspec.json.decode(re.sub(r"(?<=[\[,])-?(NaN|Infinity)(?=[,\]])", "null", text)) if text else ()
        return {name: label for name, value in zip(self.fields, values, strict=False) if (label := label_text(value))}

    def group_of(self, key: str, field_labels: Labels) -> Group | None:
        """None if the report's selectors exclude the key."""
        own = {name: label for name, label in self.listed.get(key, {}).items() if label}
        labels = field_labels | self._topic.listed.get(key, {}) | own
        labels |= {title: labels[column] for title, column in self._columns.items() if column in labels}
        if not fits_labels(self._report.labels, labels):
            return None
        return tuple(key if name == KEY else labels.get(name, "") for name in self.names)
