"""A drain that is cancelled midway, and a node whose machine has just recovered."""

import asyncio
import subprocess
import sys
from types import SimpleNamespace
from typing import Any

import psutil
import pytest

from headworks.cli.commands.node import _until_empty
from headworks.errors import Conflict
from headworks.model.cluster.assignments import NodeReport
from headworks.model.cluster.fleet import CheckIn
from headworks.model.health.conditions import Condition, ConditionRegistry, Kind
from headworks.model.state import State
from headworks.system.cluster.apps.leader import GRACE_S, Leader
from headworks.system.cluster.fleet.check_ins import CheckIns
from headworks.system.cluster.fleet.own_status import OwnStatus
from headworks.system.cluster.members import Alive, Member, Seen
from headworks.system.cluster.mirror import decode
from support.processes import alive, end_subreaper, started


@pytest.mark.parametrize("then", [[{"node": "edge", "draining": False}], []], ids=["ended", "removed"])
def test_the_wait_for_a_drain_ends_with_the_drain(then: list[Any]) -> None:
    answers = iter([[{"node": "edge", "draining": True, "instances": {"shop/api": ""}}], then])
    client: Any = SimpleNamespace(fetch=lambda *_: {"shares": next(answers)})
    cli: Any = SimpleNamespace(message=lambda _: None)
    with pytest.raises(Conflict, match="the drain was cancelled"):
        _until_empty(cli, client, "edge", None)


@pytest.mark.parametrize(("connected_s", "gone"), [(0.0, {"edge"}), (60.0, {"first", "edge"})], ids=["back", "leaves"])
def test_a_leader_keeps_its_instances_when_its_previous_lease_expires(connected_s: float, gone: set[str]) -> None:
    members = SimpleNamespace(seen={}, connected_s=lambda: connected_s)
    node: Any = SimpleNamespace(
        name="first", store=None, members=members, controller=SimpleNamespace(now=None, conditions=ConditionRegistry())
    )
    registry: Any = SimpleNamespace(mirror=SimpleNamespace(on_change=[]))
    leader = Leader(node, registry, CheckIns(node, registry, NodeReport))
    for heartbeat in (Alive("1", 0, 0.0), None):
        members.seen = {name: Seen(Member("", "1", 0.0), heartbeat, 0.0) for name in ("first", "edge")}
        nodes, _ = leader._nodes(GRACE_S, 0.0)
    assert {name for name, member in nodes.items() if member.gone_at is not None} == gone


def test_the_first_check_in_after_a_restart_lists_the_open_alarms() -> None:
    async def first_check_in() -> CheckIn:
        written = asyncio.Queue[bytes]()
        controller = SimpleNamespace(state=State(), conditions=ConditionRegistry(), first_survey_done=asyncio.Event())
        store = SimpleNamespace(put=lambda _, value: written.put(value))
        members = SimpleNamespace(seen={}, connected_s=lambda: 0.0, check_holds_name=lambda: None)
        node: Any = SimpleNamespace(name="box", home="", edge=True, store=store, members=members, controller=controller)
        registry: Any = None
        async with asyncio.TaskGroup() as tasks:
            sending = tasks.create_task(CheckIns(node, registry, NodeReport).follow(OwnStatus()))
            for _ in range(10):  # the store is available before the survey has run
                await asyncio.sleep(0)
            controller.conditions.set("rules", [Condition("rule:hot:p31", "p31 is hot", kind=Kind.RULE)])
            controller.first_survey_done.set()
            value = await written.get()
            sending.cancel()
        return decode(value, CheckIn)

    assert [condition.id for condition in asyncio.run(first_check_in()).conditions] == ["rule:hot:p31"]


FORKS_ON_REQUEST = """
import os, signal
from hwboot.linux import become_subreaper
become_subreaper()
if not os.fork():
    print(flush=True)
    input()
    if worker := os.fork():
        print(worker, flush=True)
signal.pause()
"""


def test_a_simulated_power_cut_kills_a_worker_that_is_being_forked(monkeypatch: pytest.MonkeyPatch) -> None:
    workers = list[psutil.Process]()
    list_children = psutil.Process.children

    def fork_after_listing(process: psutil.Process, recursive: bool = False) -> list[psutil.Process]:
        children = list_children(process, recursive)
        if not workers:
            assert boot.stdin and boot.stdout
            boot.stdin.write(b"\n")
            workers.append(psutil.Process(int(boot.stdout.readline())))
        return children

    with started(
        [sys.executable, "-c", FORKS_ON_REQUEST], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
    ) as boot:
        assert boot.stdin and boot.stdout
        with boot.stdin, boot.stdout:
            boot.stdout.readline()
            monkeypatch.setattr(psutil.Process, "children", fork_after_listing)
            end_subreaper(boot.pid)
            assert not alive(workers[0].pid) and not alive(boot.pid)
