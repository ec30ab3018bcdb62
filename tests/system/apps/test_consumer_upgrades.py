"""Replacing and killing consumers under load loses or repeats no record. See also benchmarks/consumer_upgrades.py."""

from support.consumer_upgrades import VICTIMS, upgrade_consumers


def test_each_record_is_handled_once_while_consumers_are_replaced() -> None:
    result = upgrade_consumers(records=4000, swaps=len(VICTIMS) + 1, kills=len(VICTIMS))
    assert not result.faults
    assert (len(result.swaps), result.killed) == (len(VICTIMS) + 1, len(VICTIMS))
