"""Apps on two nodes, end to end: placement, failover, upgrade and rollback.

The tests share the two nodes and the app, and leave both running.
"""

import asyncio
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec
import pytest

from headworks.model.cluster.assignments import FetchTask
from headworks.nodes.calls import connect
from headworks.nodes.download import download
from headworks.nodes.identity import load
from headworks.store import Store
from headworks.store.remote import Remote
from support.cli import Done, Site
from support.machines import machines, power_off
from support.ports import free_port
from support.waiting import wait_for

pytestmark = pytest.mark.ordered

APP = """
version: 2
app: shop
release: "{release}"
services:
  api:
    command: [sh, -c, "{command}"]
    node: {node}
    instances: 2
    ready: {{alive: 200ms}}
    upgrade: {{healthy_for: 200ms, smoke: [{{exec: [sh, -c, "{test}"]}}]}}
  db:
    command: [sleep, "86400"]
    ready: spawned
    upgrade: {{healthy_for: 200ms}}
"""
SLEEPS = "exec sleep 86400"


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[Site]]:
    with machines("first", "edge") as cluster:
        deploy(cluster[0], "1.0").good()
        yield cluster


def deploy(machine: Site, release: str, command: str = SLEEPS, test: str = "true", node: str = "any") -> Done:
    folder = machine.root / "shop"
    folder.mkdir(exist_ok=True)
    (folder / "app.yaml").write_text(APP.format(release=release, command=command, test=test, node=node))
    return machine.hw("deploy", str(folder))


def running(machine: Site) -> dict[str, int]:
    """The instances that are ready on a node, with their pids."""
    return {name: unit["pid"] for name, unit in machine.units().items() if unit["app"] == "shop" and unit["ready"]}


def release(machine: Site) -> str:
    return str(next(app["release"] for app in machine.hw("app", "ls", "--json").json["apps"] if app["name"] == "shop"))


def waits(machine: Site) -> str:
    """Return the reason why the upgrade is waiting."""
    (shop,) = [app for app in machine.hw("app", "ls", "--json").json["apps"] if app["name"] == "shop"]
    return str((shop["upgrade"] or {}).get("waits"))


def test_an_app_is_spread_over_two_machines(nodes: list[Site]) -> None:
    assert [running(item).keys() for item in nodes] == [{"api.2", "db"}, {"api.1"}]
    for machine in nodes:
        (shop,) = [item for item in machine.hw("app", "ls", "--json").json["apps"] if item["name"] == "shop"]
        assert shop["instances"] == {"api.1": ["edge"], "api.2": ["first"], "db": ["first"]}


def test_a_node_refuses_a_source_with_another_digest(nodes: list[Site]) -> None:
    identity = load(nodes[1].home)
    assert identity is not None
    task = FetchTask("shop", 99, "1.0", "0" * 64, "", "ann", 0.0, (("first", identity.first_peer.address),))
    command = [sys.executable, "-m", "headworks.operations.releases", "fetch", nodes[1].home, msgspec.json.encode(task)]
    done = subprocess.run(command, env=nodes[1].environment(), capture_output=True, text=True, check=False)
    assert done.returncode and "do not match the digest" in done.stderr


def test_a_release_deployed_on_any_node_reaches_all_nodes(nodes: list[Site]) -> None:
    done = deploy(nodes[1], "1.1", f": new; {SLEEPS}").good()
    assert "shop 1.1: node first" in done.err and "deployed shop 1.1 on 2 nodes" in done.err
    assert [release(machine) for machine in nodes] == ["1.1", "1.1"]
    assert [running(machine).keys() for machine in nodes] == [{"api.2", "db"}, {"api.1"}]


def test_a_release_that_fails_on_one_node_is_rolled_back_everywhere(nodes: list[Site]) -> None:
    before = release(nodes[0])
    done = deploy(nodes[0], "1.2", f": newer; {SLEEPS}", f"test $HEADWORKS_HOME != {nodes[1].home}")
    assert done.code == 6 and f"rolled back shop to {before} from 1.2: edge: " in done.err and "smoke test" in done.err
    assert [running(machine).keys() for machine in nodes] == [{"api.2", "db"}, {"api.1"}]
    notes = nodes[1].hw("status", "--json").json["upgrades"]
    assert len(notes) == 1 and "@" not in notes[0]


def test_a_release_that_no_node_can_run_leaves_the_running_one_alone(nodes: list[Site]) -> None:
    before, had = [running(machine) for machine in nodes], release(nodes[0])
    done = deploy(nodes[0], "1.3", f": far; {SLEEPS}", node="{site: moon}")
    expected_message = f"shop stays at {had}: cannot place api: no node has the label site=moon"
    assert done.code == 5 and expected_message in done.err
    assert [running(machine) for machine in nodes] == before


def test_a_rollback_applies_to_all_nodes(nodes: list[Site]) -> None:
    nodes[1].hw("rollback", "shop", "1.0").good()
    assert [release(machine) for machine in nodes] == ["1.0", "1.0"]
    wait_for(lambda: [running(machine).keys() for machine in nodes] == [{"api.2", "db"}, {"api.1"}])


def test_the_instances_of_a_dead_node_fail_over_until_it_recovers(nodes: list[Site]) -> None:
    """simulation/test_failover_time.py checks how soon."""
    before = running(nodes[0])
    power_off(nodes[1])
    wait_for(lambda: "api.1" in running(nodes[0]))
    nodes[1].hw("up", "-d").good()
    wait_for(
        lambda: [running(machine).keys() for machine in nodes] == [{"api.1", "db"}, {"api.2"}], "one on each node again"
    )
    assert running(nodes[0])["db"] == before["db"]


def test_the_next_release_waits_until_all_nodes_can_get_it(nodes: list[Site]) -> None:
    """The source is on a node that is temporarily unreachable from the other."""
    identity = load(nodes[1].home)
    assert identity is not None
    nodes[1].hw("node", "address", f"127.0.0.1:{free_port()}", "--listen", identity.listen).good()
    with ThreadPoolExecutor(1) as pool:
        done = pool.submit(deploy, nodes[1], "1.4", f": spread; {SLEEPS}")
        wait_for(lambda: "first cannot prepare the release yet: cannot reach node edge" in waits(nodes[0]))
        nodes[1].hw("node", "address", identity.address).good()
        assert "first cannot prepare the release yet: cannot reach node edge" in done.result().good().err
    wait_for(lambda: [running(machine).keys() for machine in nodes] == [{"api.1", "db"}, {"api.2"}])


def test_a_full_disk_is_not_reported_as_an_unreachable_node(nodes: list[Site]) -> None:
    identity = load(nodes[1].home)
    assert identity is not None
    with pytest.raises(OSError, match="No space left"):
        download(identity, identity.first_peer, "/v1/apps/shop/sources/1.0.json", Path("/dev/full"))


def test_a_drained_node_keeps_only_units_that_cannot_run_elsewhere(nodes: list[Site]) -> None:
    done = nodes[1].hw("node", "drain", "first", "--timeout", "60")
    assert done.code == 5 and "shop/db: first is drained, but it stays there: no other node is eligible" in done.out
    assert [running(machine).keys() for machine in nodes] == [{"db"}, {"api.1", "api.2"}]
    assert "drained" in nodes[0].hw("node", "ls").out
    nodes[0].hw("node", "drain", "first", "--end").good()
    assert "drained" not in nodes[0].hw("node", "ls").out
    wait_for(
        lambda: [running(machine).keys() for machine in nodes] == [{"api.2", "db"}, {"api.1"}], "one on each node again"
    )


def test_a_held_instance_does_not_start_on_its_next_node(nodes: list[Site]) -> None:
    nodes[1].hw("hold", "shop/api.1").good()
    nodes[0].hw("node", "drain", "edge", "--timeout", "60").good()
    assert nodes[0].units()["api.1"]["pid"] is None and nodes[0].hw("start", "shop/api.1").code != 0
    nodes[0].hw("unhold", "shop/api.1").good()
    wait_for(lambda: "api.1" in running(nodes[0]))
    nodes[0].hw("node", "drain", "edge", "--end").good()
    wait_for(lambda: [running(machine).keys() for machine in nodes] == [{"api.1", "db"}, {"api.2"}])


def test_a_stop_moves_with_its_instance_and_with_no_other(nodes: list[Site]) -> None:
    returns = nodes[1].hw("events", "--kind", "RolledBack", "--json").json["events"]
    nodes[0].hw("stop", "shop/api.2").good()
    nodes[0].hw("node", "drain", "edge", "--timeout", "60").good()
    assert running(nodes[0]).keys() == {"api.1", "db"}
    wait_for(lambda: "is no longer assigned to this node" in nodes[1].hw("events", "--kind", "ShareApplied").out)
    assert nodes[1].hw("events", "--kind", "RolledBack", "--json").json["events"] == returns
    nodes[0].hw("node", "drain", "edge", "--end").good()
    assert nodes[0].hw("node", "drain", "first", "--timeout", "60").code == 5  # db stays
    assert running(nodes[1]).keys() == {"api.1"} and nodes[1].units()["api.2"]["pid"] is None
    nodes[1].hw("start", "shop/api.2").good()
    nodes[0].hw("node", "drain", "first", "--end").good()
    wait_for(lambda: [running(machine).keys() for machine in nodes] == [{"api.2", "db"}, {"api.1"}])
    nodes[0].hw("stop", "shop/api.2").good()
    nodes[0].hw("node", "drain", "edge", "--timeout", "60").good()
    assert running(nodes[0]).keys() == {"api.1", "db"}, "it does not take over the stop of the other one"
    nodes[0].hw("start", "shop/api.2").good()
    nodes[0].hw("node", "drain", "edge", "--end").good()
    wait_for(lambda: [running(machine).keys() for machine in nodes] == [{"api.1", "db"}, {"api.2"}])


def test_a_service_that_was_started_by_hand_is_replaced_when_its_node_dies() -> None:
    with machines("first", "edge") as (first, edge):
        (first.root / "shop").mkdir()
        service = "{command: [sleep, '86400'], node: any, instances: 2, ready: spawned, trigger: manual}"
        (first.root / "shop/app.yaml").write_text(f"version: 2\napp: shop\nservices: {{tool: {service}}}\n")
        first.hw("deploy", str(first.root / "shop")).good()
        (name,) = wait_for(lambda: [name for name in edge.units() if name.startswith("tool")])
        first.hw("start", f"shop/{name}").good()
        assert running(edge).keys() == {name}
        power_off(edge)
        wait_for(lambda: running(first).keys() == {name}, "the replacement")


def test_an_app_is_stopped_and_started_on_all_nodes(nodes: list[Site]) -> None:
    assert "shop is stopped" in nodes[0].hw("app", "stop", "shop").good().out
    assert not any(running(machine) for machine in nodes)
    nodes[1].hw("app", "start", "shop").good()
    wait_for(lambda: running(nodes[0]).keys() | running(nodes[1]).keys() == {"db", "api.1", "api.2"})


def test_an_unplaceable_instance_reports_the_reason(nodes: list[Site]) -> None:
    folder = nodes[0].root / "large"
    folder.mkdir()
    text = "version: 2\napp: large\nservices: {a: {command: [sleep, '9'], node: any, needs: {memory: 9000GB}}}\n"
    (folder / "app.yaml").write_text(text)
    done = nodes[0].hw("deploy", str(folder))
    assert done.code == 5 and "cannot place a: " in done.err and "(9.0 TB required)" in done.err
    status = nodes[1].hw("status")
    assert status.code == 3 and "1 more cannot be placed" in status.out
    assert "(9.0 TB required)" in " ".join(status.out.split())
    assert "large/a: waiting" in nodes[1].hw("why", "large/a").good().out
    nodes[1].hw("app", "rm", "large").good()


async def write(node: Site, key: str, value: bytes) -> None:
    """Write an entry of the shared store, as the leader does."""
    identity = load(node.home)
    assert identity is not None
    store = Store(Remote(lambda: connect(identity, identity.first_peer)))
    await store.put(key, value)
    await store.close()


def test_a_node_ignores_an_assignment_with_unknown_fields(nodes: list[Site]) -> None:
    """A newer leader may write fields that this version would silently drop."""
    before = running(nodes[1])
    asyncio.run(write(nodes[1], "/share/edge/apps", b'{"apps": {"shop": {"release": 1, "units": {}, "lease": 6}}}'))
    reason = "this version of Headworks cannot read the assignment (Object contains unknown field"
    expected_message = f"is ignoring the cluster store and keeps its current units: {reason}"
    wait_for(lambda: expected_message in nodes[0].hw("node", "ls").err)
    assert f"ignores the cluster store because {reason}" in nodes[1].hw("status").out
    assert running(nodes[1]) == before
    assert nodes[1].hw("events", "--kind", "ShareRefused", "--json").json["events"]
    nodes[0].hw("node", "drain", "edge", "--timeout", "60")  # the leader rewrites the assignment
    nodes[0].hw("node", "drain", "edge", "--end").good()
    wait_for(lambda: expected_message not in nodes[0].hw("node", "ls").err)


def test_a_restored_store_removes_nothing_from_the_nodes(nodes: list[Site]) -> None:
    first, edge = nodes
    old, file = release(first), first.root / "yesterday.tgz"
    first.hw("node", "drain", "first")  # so that the instances are on the other node
    first.hw("backup", str(file)).good()
    deploy(first, "2.0", f": today; {SLEEPS}").good()
    before = running(edge)
    first.hw("down").good()
    first.home.rename(first.root / "lost")
    first.hw("restore", str(file)).good()
    first.hw("up", "-d").good()
    expected_message = (
        "edge is ignoring the cluster store and keeps its current units: the store was restored from a backup"
    )
    wait_for(lambda: expected_message in first.hw("node", "ls").err)
    assert release(first) == old and running(edge) == before
    first.hw("node", "accept", "edge").good()
    wait_for(lambda: running(edge).keys() == before.keys() and not running(edge).items() & before.items())
