"""The plan of a seed: rounds of overlapping faults with actions during them, each followed by a recovery."""

from collections.abc import Collection
from dataclasses import dataclass, field
from random import Random
from typing import NamedTuple

from support.endurance.operations import ACTIONS, FAULTS

ROUNDS, FAULTS_MAX = 4, 3  # per seed, and per round


class Step(NamedTuple):
    operation: str
    node: str

    def __str__(self) -> str:
        return f"{self.operation} ({self.node})"


@dataclass
class Round:
    faults: list[Step] = field(default_factory=list)
    actions: list[Step] = field(default_factory=list)

    def allows_fault(self, name: str) -> bool:
        groups = {FAULTS[step.operation].group for step in self.faults} - {""}
        return len(self.faults) < FAULTS_MAX and FAULTS[name].group not in groups

    def allows_action(self, name: str) -> bool:
        return not any(step.operation in ACTIONS[name].not_during for step in self.faults)


def plan(seed: int, only: Collection[str] = ()) -> list[Round]:
    """Distribute all operations over the rounds. `only` keeps the named ones, to narrow down a failure."""
    if unknown := set(only) - {*FAULTS, *ACTIONS}:
        raise ValueError(f"unknown operations {sorted(unknown)}; choose from {[*FAULTS, *ACTIONS]}")
    random, rounds = Random(seed), [Round() for _ in range(ROUNDS)]
    for name, fault in FAULTS.items():
        chosen = random.choice([each for each in rounds if each.allows_fault(name)])
        chosen.faults.append(Step(name, random.choice(fault.nodes)))
    for name in random.sample(list(ACTIONS), len(ACTIONS)):
        rounds += [] if any(each.allows_action(name) for each in rounds) else [Round()]
        chosen = random.choice([each for each in rounds if each.allows_action(name)])
        chosen.actions.append(Step(name, random.choice(ACTIONS[name].nodes)))

    def kept(steps: list[Step]) -> list[Step]:
        return [step for step in steps if not only or step.operation in only]

    rounds = [Round(kept(each.faults), kept(each.actions)) for each in rounds]
    return [each for each in rounds if each.faults or each.actions]
