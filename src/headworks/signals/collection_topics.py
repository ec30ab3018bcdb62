"""Follows the records of a source through stages, because its outages affect every topic that they reach. Pure."""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from headworks.model.signals.spans import DERIVATIONS, Derivation
from headworks.model.specs import UnitSpec
from headworks.model.stage.specs import SHARED, StageSpec, is_topic, without_topic_options

_SHARED = f"{SHARED}:"
_REDUCING = re.compile(r"\b(where|join|group|distinct|limit|union|json_each)\b", re.IGNORECASE)
_THINNING = re.compile(r"\b(previous|last_output)\b|\bwhere\b.*\btime\b", re.IGNORECASE | re.DOTALL)


class Windows(NamedTuple):
    """The queries of the window stages upstream of a topic, and whether all its records stem from them."""

    queries: Sequence[str] = ()
    are_only_writers: bool = False


class TopicGraph:
    """The stages between topics. Names of the cluster's topics begin with `shared:`.

    A node that `shares_topics` has no others. Otherwise only its own stages write its own topics.
    """

    def __init__(self, units: Iterable[UnitSpec], *, shares_topics: bool) -> None:
        self._shares_topics = shares_topics
        self._targets = dict[str, list[tuple[str, Derivation]]]()
        self._writers = dict[str, list[StageSpec]]()
        for unit in units:
            if (stage := unit.stage) is not None and not stage.rule and (shares_topics or unit.here != ()):
                targets = [(name, _derivation(stage)) for name in map(self.name_of, stage.targets) if name]
                self._targets.setdefault(self.name_of(stage.source), []).extend(targets)
                for name, _ in targets:
                    self._writers.setdefault(name, []).append(stage)

    def name_of(self, address: str) -> str:
        """The graph's name for the topic at a stage's source or target, or "" if that is no topic."""
        name = without_topic_options(address)
        topic = name.removeprefix(_SHARED)
        if not is_topic(topic):
            return ""
        if self._shares_topics:  # `readings` and `shared:readings` are then the same topic
            return _SHARED + topic
        return name

    def reached_from(self, topics: Mapping[str, Derivation]) -> dict[str, Derivation]:
        """These topics and those derived from them, each with the greatest change on any path."""
        reached = dict[str, Derivation]()
        pending = [(self.name_of(name), derivation) for name, derivation in topics.items()]
        while pending:
            name, derivation = pending.pop()
            if name and (name not in reached or _greater(derivation, reached[name]) != reached[name]):
                reached[name] = derivation
                targets = self._targets.get(name, ())
                pending += [(target, _greater(derivation, step)) for target, step in targets if target != name]
        return reached

    def windows(self, topic: str) -> Windows:
        """Also those upstream of another window."""
        queries, names = list[str](), [self.name_of(topic)]
        for name in names:  # the list grows
            for stage in self._writers.get(name, ()):
                if stage.window_s:
                    queries.append(stage.sql)
                if (source := self.name_of(stage.source)) not in names:
                    names.append(source)
        return Windows(queries, bool(self.window_s(topic)))

    def window_s(self, topic: str) -> float | None:
        """The length of the windows from which a topic's records stem, or 0 if they stem from single readings.

        None if that differs, or if a query passes some readings to stand for the others, as a deadband does.
        """
        lengths_s, names = set[float](), [self.name_of(topic)]
        for name in names:  # the list grows
            if name not in self._writers:
                lengths_s.add(0.0)
            for stage in self._writers.get(name, ()):
                if stage.window_s:
                    lengths_s.add(stage.window_s)
                elif _derivation(stage) == "reduced" and _THINNING.search(stage.sql):
                    return None
                elif (source := self.name_of(stage.source)) not in names:
                    names.append(source)
        return lengths_s.pop() if len(lengths_s) == 1 else None


def is_shared(name: str) -> bool:
    """Whether a topic of a `TopicGraph` belongs to the cluster."""
    return name.startswith(_SHARED)


def _derivation(stage: StageSpec) -> Derivation:
    if stage.program or stage.plugin or stage.window_s or _REDUCING.search(stage.sql):
        return "reduced"
    return "mapped" if stage.changes_records else "copied"


def _greater(first: Derivation, second: Derivation) -> Derivation:
    return max(first, second, key=DERIVATIONS.index)
