"""Broker kills, pauses and power cuts under load from stock clients. The long run: BROKER_KILLS=2000."""

import random
from pathlib import Path

import pytest

from support.broker_lives import Clients, Lives
from support.log_checker import IN_DOUBT, History, Sent, check
from support.log_workload import cut_power
from support.sizes import FIRST_SEED, size

KILLS = size("BROKER_KILLS", 40)


@pytest.mark.timeout(0 if KILLS > 1000 else 600)
def test_clients_lose_nothing_across_broker_crashes(short_path: Path) -> None:
    """No record is lost, duplicated, reordered or visible after an abort, and no offset regresses."""
    chance = random.Random(FIRST_SEED + KILLS)
    with Lives(short_path) as lives, Clients(lives.address, FIRST_SEED + KILLS) as clients:
        for _ in range(KILLS):
            clients.work(chance.choice([0, 1, 20, 100]))
            if clients.problems:  # further kills would only starve the other clients
                break
            if chance.random() < 0.05:
                lives.pause(chance.random() / 5)
            lives.kill()
            if chance.random() < 0.2:
                cut_power(short_path, chance)
            lives.start()
        problems = clients.judge()
        assert not problems, "\n".join([f"after {lives.count} lives:", *problems[:100]])
        assert clients.acknowledged > 5 * KILLS


def test_the_checker_detects_loss_from_a_power_cut(short_path: Path) -> None:
    """An unsynced topic loses records in a power cut."""
    chance = random.Random(1)
    with Lives(short_path) as lives, Clients(lives.address, 1, durability="none") as clients:
        for _ in range(5):
            clients.work(50)
            lives.kill()
            cut_power(short_path, chance)
            lives.start()
        assert clients.judge()


@pytest.mark.parametrize(("visible", "problems"), [(0, []), (1, ["torn: b'b'"]), (2, [])])
def test_the_checker_accepts_all_or_nothing_of_an_unacknowledged_commit(visible: int, problems: list[str]) -> None:
    records = [(0, b"a"), (1, b"b")]
    history = History({value: Sent(0, value, IN_DOUBT, offset) for offset, value in records})
    assert check(history, records, records[:visible]) == problems
