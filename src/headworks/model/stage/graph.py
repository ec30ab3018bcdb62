"""The graph that the topics of the platform form between stages. Pure."""

import re
from collections.abc import Callable, Collection, Iterable, Mapping
from graphlib import CycleError, TopologicalSorter

from headworks.errors import Refused
from headworks.model.stage.specs import StageSpec, without_topic_options
from headworks.names import short

_FILTER = re.compile(r"\b(where|join|having|except|intersect)\b", re.IGNORECASE)
_LEFT_JOIN = re.compile(r"\bleft\s+(outer\s+)?join\b", re.IGNORECASE)
_REPLICA = re.compile(r"[?&](upsert=|table=[^&]*\*)")


def feeds(writer: StageSpec, reader: StageSpec) -> bool:
    """Whether one stage writes to the source of another."""
    return reader.source in map(without_topic_options, writer.targets)


def reachable(specs: Mapping[str, StageSpec], roots: Iterable[str]) -> list[str]:
    """The roots, followed by all stages that their results can reach."""
    names = list(dict.fromkeys(roots))
    for name in names:  # the list grows
        names.extend([other for other, spec in specs.items() if other not in names and feeds(specs[name], spec)])
    return names


def capture_before(specs: Mapping[str, StageSpec], name: str) -> str:
    """A capturing stage whose records reach this stage, possibly itself; empty if there is none."""
    return next((other for other, spec in specs.items() if spec.is_capture and name in reachable(specs, [other])), "")


def reaches_replica(specs: Mapping[str, StageSpec], name: str) -> bool:
    """Whether the results of a stage can reach an upsert target."""
    return any(_REPLICA.search(target) for other in reachable(specs, [name]) for target in specs[other].targets)


def filtered_replicas(stages: Collection[StageSpec], expand: Callable[[str], str] = str) -> list[StageSpec]:
    """The stages whose replicas keep the rows that stop matching an upstream filter. `expand` resolves a query.

    A filter adds no tombstones to a topic for a capture with `table=`, whose consumers do not expect them.
    """
    reached = [(stage, False) for stage in stages if stage.is_capture and "tables=" not in stage.source]
    for stage, was_filtered in reached:  # the list grows
        is_filtered = was_filtered or bool(_FILTER.search(_LEFT_JOIN.sub("", expand(stage.sql))))
        readers = [(other, is_filtered) for other in stages if other.source in stage.target_topics]
        reached.extend(reader for reader in readers if reader not in reached)
    return [stage for stage, is_filtered in reached if is_filtered and any("upsert=" in to for to in stage.targets)]


def downstream(specs: Mapping[str, StageSpec], roots: Iterable[str]) -> list[str]:
    """Like `reachable`, with each stage after those that feed it. Raises Refused if they form a cycle."""
    names = reachable(specs, roots)
    writers = {name: [other for other in names if feeds(specs[other], specs[name])] for name in names}
    try:
        return list(TopologicalSorter(writers).static_order())
    except CycleError as error:
        cycle = " → ".join(map(short, error.args[1]))
        raise Refused(f"cannot run stages that form a cycle: {cycle}") from None
