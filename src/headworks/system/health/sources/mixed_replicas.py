"""Replicas that hold the results of several versions of a query, as `stage/capture/query_watch.py` has recorded."""

from collections.abc import Iterator, Mapping
from pathlib import Path

from headworks.model.health.conditions import Condition, Kind
from headworks.model.specs import UnitSpec
from headworks.model.stage.graph import capture_before, reaches_replica
from headworks.model.stage.specs import MIXED_QUERIES, QUERY_FACT
from headworks.names import short, split_app
from headworks.system.stage import memory as stage_memory


def replica_conditions(home: Path, units: Mapping[str, UnitSpec]) -> Iterator[Condition]:
    """One condition for each edited stage, until a snapshot passes through it. Blocks."""
    stages = {name: unit.stage for name, unit in units.items() if unit.stage and not unit.stage.rule}
    facts = stage_memory.load(home) if stages else {}
    for name, stage in stages.items():
        is_mixed = facts.get(stage.position_name(*split_app(name)), {}).get(QUERY_FACT) == MIXED_QUERIES
        if is_mixed and stage.sql and reaches_replica(stages, name):
            capture = capture_before(stages, name)  # it may run on another node
            yield Condition(
                f"stage-query:{name}",
                f"the query of {short(name)} has changed, so its replica mixes old and new results",
                "replay the capturing stage to copy all rows again",
                f"hw stage replay {short(capture)} --from earliest" if capture else f"hw why {short(name)}",
                affects=(name,),
                final=True,
                kind=Kind.STAGE_WARNING,
            )
