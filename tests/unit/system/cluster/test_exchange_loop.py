"""The loop that all exchanges between nodes share. `tests/system/cluster/` runs each exchange in a real cluster."""

import asyncio
import json
from types import SimpleNamespace
from typing import Any

import pytest

from headworks.errors import Conflict, Denied, Error, Unavailable
from headworks.system.cluster.exchange_loop import ExchangeLoop, Round, is_rejection
from headworks.system.cluster.peers import PeerResponse, Question
from headworks.system.loop.tasks import busy_workers
from support.store import asynchronous
from support.waiting import until

REQUEST = Question("POST", "/v1/nodes/example")


def cluster(responses: dict[str, PeerResponse | Error], *, cut_off_at: float = 0.0) -> Any:
    async def ask_all(requests: dict[str, Question]) -> dict[str, PeerResponse | Error]:
        return {node: responses[node] for node in requests}

    members = SimpleNamespace(cut_off_at=cut_off_at, is_up=lambda node: node == "up")
    return SimpleNamespace(members=members, peers=SimpleNamespace(ask_all=ask_all), on_members_changed=[])


@pytest.mark.parametrize(
    ("errors", "cut_off_at", "is_retried"),
    [
        ({}, 0.0, False),
        ({"up": Unavailable("no response")}, 0.0, True),
        ({"down": Unavailable("no response")}, 0.0, False),
        ({"down": Unavailable("no response")}, 1.0, True),
        ({"up": Denied("older version")}, 0.0, False),
    ],
)
@asynchronous
async def test_only_nodes_that_may_respond_are_retried_before_the_members_change(
    errors: dict[str, Error], cut_off_at: float, is_retried: bool
) -> None:
    nodes = cluster({}, cut_off_at=cut_off_at)
    rounds = []

    async def run_round() -> Round:
        rounds.append(Round() if rounds else Round(errors, retry_s=0))
        return rounds[-1]

    def is_idle() -> bool:
        return bool(rounds) and run_round.__qualname__ not in busy_workers()

    task = asyncio.create_task(ExchangeLoop(nodes).follow(run_round))
    await until(is_idle)
    assert len(rounds) == 1 + is_retried
    for callback in nodes.on_members_changed:
        callback()
    await until(is_idle)
    assert len(rounds) == 2 + is_retried
    task.cancel()
    await asyncio.wait([task])


@asynchronous
async def test_responses_are_merged_one_at_a_time_despite_the_errors_of_other_nodes() -> None:
    responses: dict[str, PeerResponse | Error] = {
        "older": PeerResponse(403, json.dumps(Denied("not for nodes").to_dict()).encode()),
        "down": Unavailable("no response"),
        "conflicting": PeerResponse(200, b"0"),
        "a": PeerResponse(200, b"1"),
        "b": PeerResponse(200, b"2"),
    }
    total = 0

    async def merge(node: str, response: int) -> None:
        nonlocal total
        if node == "conflicting":
            raise Conflict("cannot merge")
        before = total
        await asyncio.sleep(0)
        total = before + response

    errors = await ExchangeLoop(cluster(responses)).send(dict.fromkeys(responses, REQUEST), int, merge)
    assert total == 3
    assert {node: is_rejection(error) for node, error in errors.items()} == {
        "older": True,
        "down": False,
        "conflicting": True,
    }
    assert "older version" in errors["older"].message
