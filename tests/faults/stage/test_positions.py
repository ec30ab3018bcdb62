"""Positions identify their writer, source and target: real brokers and targets, with deliveries run step by step."""

import re
import shutil
import subprocess
import tarfile
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import psycopg
import pytest
from msgspec.structs import replace

from headworks.errors import Conflict, Unavailable
from headworks.home import Layout
from headworks.model.stage.home import StageHome
from headworks.model.stage.specs import StageSpec
from headworks.stage import incidents
from headworks.stage.delivery import Delivery
from headworks.stage.replay import Replay, replay
from headworks.streams.client.connect import connect
from headworks.streams.client.group_offsets import lags, readers
from headworks.streams.client.interface import START
from support.broker_server import Running, running
from support.ports import free_port
from support.postgresql import Server, postgresql, program
from support.stage_targets import KINDS, RELEASED, SOURCES, Targets, insert_labels, produce_labels
from support.stages import catch_up, stages_by_hand


class Plant:
    """Brokers of devices, and one stage that writes to a target of each kind."""

    def __init__(self, root: Path, targets: Targets, patch: pytest.MonkeyPatch, stack: ExitStack) -> None:
        self.root, self.targets, self._patch, self._stack = root, targets, patch, stack
        self._process: Callable[..., Delivery] = stack.enter_context(stages_by_hand("", patch))
        self.incidents: list[str] = []
        patch.setattr(incidents, "report", self.incidents.append)
        patch.chdir(root)

    def boot(self, name: str) -> Running:
        (self.root / name).mkdir(exist_ok=True)
        return self._stack.enter_context(running(self.root / name, "--port", str(free_port())))

    def copy(self, device: Running, name: str) -> None:
        shutil.copytree(device.home, self.root / name, ignore=shutil.ignore_patterns("sock", "*.new"))

    def start(self, device: Running, spec: StageSpec, instance: int = 1) -> Delivery:
        self._patch.setenv("HEADWORKS_BOOTSTRAP", device.address)
        return catch_up(self._process(spec, instance))

    def deliver(self, device: Running, source: str = "raw", *, respelled: bool = False) -> None:
        """Run the stage until it has caught up, and stop it."""
        for kind in KINDS:
            delivery = self.start(device, StageSpec(source, (self.targets.address(kind, respelled=respelled),)))
            delivery._source.keep(delivery._target.written)
            delivery._close()

    def send(self, device: Running, labels: str) -> None:
        produce_labels(device.address, labels)
        self.deliver(device)

    def check(self, labels: str) -> None:
        assert {kind: "".join(self.targets.labels(kind)) for kind in KINDS} == dict.fromkeys(KINDS, labels)


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with postgresql() as started:
        yield started


@pytest.fixture
def plant(broker: Running, server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Plant]:
    targets = Targets(f"t{uuid.uuid4().hex[:8]}", tmp_path, broker.address, server.url("postgres"))
    with ExitStack() as stack:
        yield Plant(tmp_path, targets, monkeypatch, stack)


def total_lag(broker: Running) -> int:
    with connect(broker.address) as client:
        return sum(lag.records for lag in lags(client, readers(client)))


def test_a_respelled_target_continues_and_leaves_no_lag(plant: Plant, broker: Running) -> None:
    device = plant.boot("edge")
    plant.send(device, "abcd")
    produce_labels(device.address, "ef")
    plant.deliver(device, respelled=True)
    assert total_lag(device) == 0
    plant.send(device, "gh")
    plant.check("abcdefgh")
    assert total_lag(device) == total_lag(broker) == 0
    assert not plant.incidents


def test_devices_with_one_configuration_do_not_fence_each_other(plant: Plant) -> None:
    devices, deliveries = [plant.boot("first"), plant.boot("second")], list[Delivery]()
    for device, labels in zip(devices, ("ab", "cd"), strict=True):
        produce_labels(device.address, labels)
        deliveries += [plant.start(device, StageSpec("raw", (plant.targets.address(kind),))) for kind in KINDS]
    for device, label in zip(devices, "ef", strict=True):
        produce_labels(device.address, label)
    for delivery in deliveries:
        delivery._step()
        delivery._target.flush()
        delivery._close()  # like a kill, this leaves the consumer group behind
    for device in devices:
        plant.deliver(device)
    plant.check("abcdef")
    assert not plant.incidents


@pytest.mark.parametrize("restarted", [True, False])
@pytest.mark.parametrize("kind", ["sqlite", "kafka"])
def test_a_target_that_lost_its_position_is_reported(plant: Plant, kind: str, restarted: bool) -> None:
    device, central = plant.boot("edge"), plant.boot("central")
    spec = StageSpec("raw", ("sqlite:out.db?table=t" if kind == "sqlite" else f"kafka://{central.address}/t",))
    produce_labels(device.address, "ab")
    delivery = plant.start(device, spec)
    produce_labels(device.address, "c")
    catch_up(delivery)._source.keep(delivery._target.written)
    delivery._close()
    assert not plant.incidents
    if kind == "sqlite":
        (plant.root / "out.db").unlink()
    else:
        with connect(central.address) as client:
            client.delete_topic("t")
    plant.start(device, spec) if restarted else catch_up(delivery)
    assert len(plant.incidents) == 1 and "delivers up to" in plant.incidents[0]


def test_an_idle_stage_refills_a_restored_database(plant: Plant, server: Server) -> None:
    device, spec = plant.boot("edge"), StageSpec("raw", (plant.targets.address("postgresql"),))
    plant.send(device, "ab")
    with psycopg.connect(server.url("postgres"), autocommit=True) as admin:
        admin.execute("create temp table backup as table headworks_positions")
        produce_labels(device.address, "c")
        delivery = plant.start(device, spec)
        admin.execute("delete from headworks_positions; insert into headworks_positions table backup")
        admin.execute(f"truncate {spec.targets[0].rpartition('table=')[2]}")
        sessions = "pg_stat_activity where application_name = 'headworks'"
        admin.execute(f"select pg_terminate_backend(pid, 60000) from {sessions}")
    with pytest.raises(Unavailable):
        for _ in range(3):  # the notice of termination precedes the end of the stream
            delivery._step()
    delivery._close()
    catch_up(delivery)
    assert "".join(plant.targets.labels("postgresql")) == "c"


def test_each_source_table_has_its_own_position(plant: Plant, broker: Running) -> None:
    for table, labels, path in (
        ("y26", "ab", "till.db"),
        ("y27", "cde", "till.db"),
        ("y26", "f", plant.root / "till.db"),
    ):
        insert_labels(plant.root / "till.db", labels, table)
        plant.deliver(broker, f"sqlite:{path}?table={table}&by=id")
    plant.check("abcdef")


def test_a_respelled_source_database_continues(plant: Plant, broker: Running, server: Server) -> None:
    url = server.url("postgres")
    server.ask("create table orders (id serial primary key, label text); insert into orders (label) values ('a')")
    plant.deliver(broker, f"{url}?table=orders&by=id")
    server.ask("insert into orders (label) values ('b')")
    plant.deliver(broker, f"{url.replace('127.0.0.1', 'localhost')}?table=public.orders&by=id")
    plant.check("ab")


@pytest.mark.parametrize(("is_restore", "offline"), [(True, ""), (True, "mnopqrstuv"), (False, "mnopqrstuv")])
def test_a_restored_or_rolled_back_source_delivers_each_record_once(
    plant: Plant, is_restore: bool, offline: str
) -> None:
    device = plant.boot("edge")
    plant.send(device, "ab")
    produce_labels(device.address, "cd")  # in the backup, and delivered only afterwards
    plant.copy(device, "backup")
    if is_restore:
        (plant.root / "backup" / Layout.RESTORE_ID).write_text("1")
        device.kill()
    plant.send(device, "efgh")
    restored = plant.boot("backup")
    if offline:
        produce_labels(restored.address, offline)
        restored.kill()
    plant.deliver(restored)
    plant.send(restored, "yz")
    plant.check(f"abcdefgh{offline}yz")
    assert not plant.incidents


@pytest.mark.parametrize(
    ("source", "is_restore", "before", "after"),
    [
        (SOURCES["sales"], True, "ab", "cd"),
        (SOURCES["sales"], True, "", "cd"),  # the backup lacks the intermediate topic
        (SOURCES["sales"], True, "ab", ""),
        ("raw", True, "ab", "cd"),
        ("raw", False, "ab", "cd"),
    ],
)
def test_records_that_an_upstream_stage_repeats_are_reported_once(
    plant: Plant, source: str, is_restore: bool, before: str, after: str
) -> None:
    def add(device: Running, labels: str) -> None:
        produce_labels(device.address, labels)
        insert_labels(plant.root / "till.db", labels)

    def run_chain(device: Running) -> None:
        plant.start(device, StageSpec(source, ("mid",)))._close()
        plant.deliver(device, "mid")

    device = plant.boot("edge")
    if before:
        add(device, before)
        run_chain(device)
    if after:
        add(device, after)
    plant.copy(device, "backup")
    if is_restore:
        (plant.root / "backup" / Layout.RESTORE_ID).write_text("1")
    run_chain(device)
    assert not plant.incidents
    restored = plant.boot("backup")
    for label in "yz":
        add(restored, label)
        run_chain(restored)
    plant.check("".join(sorted(f"{before}{after * 2}yz")))
    bounds = re.findall(r"an upstream stage may repeat up to (\d+) records", "\n".join(plant.incidents))
    assert len(bounds) == len(plant.incidents) == (len(KINDS) if after else 0)
    assert all(int(bound) >= len(after) for bound in bounds)


def test_a_restore_that_undoes_a_change_of_the_source_is_reported(plant: Plant) -> None:
    device = plant.boot("edge")
    plant.send(device, "ab")
    produce_labels(device.address, "cd")
    plant.copy(device, "backup")
    (plant.root / "backup" / Layout.RESTORE_ID).write_text("1")
    with connect(device.address) as client:
        client.create_topic("mid", 2, {})
    plant.start(device, StageSpec("raw", ("mid",)))._close()
    plant.deliver(device, "mid")
    plant.deliver(plant.boot("backup"))
    assert sum("read another topic before the restore" in text for text in plant.incidents) == len(KINDS)


@pytest.mark.parametrize("meanwhile", ["", "cd"])
def test_a_clone_and_its_original_both_deliver_their_records(plant: Plant, meanwhile: str) -> None:
    original = plant.boot("edge")
    plant.send(original, "ab")
    plant.copy(original, "clone")
    if meanwhile:
        plant.send(original, meanwhile)
    clone = plant.boot("clone")
    for device, labels in ((clone, "efgh"), (original, "ijkl"), (clone, "mn"), (original, "op")):
        plant.send(device, labels)
    plant.check(f"ab{meanwhile}efghijklmnop")
    assert bool(plant.incidents) == (not meanwhile), "an original whose slot was taken cannot rule out duplicates"


def test_a_broker_restart_under_a_running_stage_is_no_fork(plant: Plant) -> None:
    device, spec = plant.boot("edge"), StageSpec("raw", (plant.targets.address("sqlite"),))
    produce_labels(device.address, "a")
    delivery = plant.start(device, spec)
    device.kill()
    produce_labels(device.address, "b")
    delivery._source.close()  # clients reconnect without an error
    delivery._target._probe.close()  # type: ignore[attr-defined]
    with pytest.raises(Unavailable, match="restarted"):
        delivery._step()
    catch_up(delivery)._close()
    plant.start(device, spec)
    assert plant.targets.labels("sqlite") == ["a", "b"]


@pytest.mark.parametrize("kind", ["topic", "postgresql"])
def test_all_instances_continue_in_the_same_fork(plant: Plant, kind: str) -> None:
    device, address = plant.boot("edge"), plant.targets.address(kind)
    plant.send(device, "ab")
    produce_labels(device.address, "cd")
    plant.copy(device, "copy")
    plant.send(device, "efgh")
    copy = plant.boot("copy")
    produce_labels(copy.address, "ijklmnop")
    for instance in (2, 1):
        plant.start(copy, StageSpec("raw", (address,), instances=2), instance)
    plant.start(copy, StageSpec("raw", (address,)))
    assert "".join(plant.targets.labels(kind)) == "abcdefghijklmnop"


@pytest.mark.parametrize("source", SOURCES.values())
def test_a_replay_delivers_the_source_again(plant: Plant, source: str) -> None:
    device = plant.boot("edge")
    produce_labels(device.address, "ab")
    insert_labels(plant.root / "till.db", "ab")
    plant.deliver(device, source)
    spec, in_topic = StageSpec(source, tuple(map(plant.targets.address, KINDS))), (START, None)
    for is_dry_run, expected in ((True, "ab"), (False, "aabb")):
        assert (
            replay(Replay(spec, StageHome(), "earliest", in_topic if source == "raw" else None, is_dry_run)).error
            is None
        )
        plant.deliver(device, source)
        plant.check(expected)


@pytest.mark.parametrize("source", SOURCES.values())
def test_a_replay_preview_shows_the_stored_positions_and_changes_nothing(
    plant: Plant, source: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    device = plant.boot("edge")
    monkeypatch.setenv("HEADWORKS_BOOTSTRAP", device.address)
    produce_labels(device.address, "ab")
    insert_labels(plant.root / "till.db", "ab")
    spec = StageSpec(source, ("out", *map(plant.targets.address, KINDS)))
    request = Replay(spec, StageHome(), "earliest", (START, None) if source == "raw" else None)
    paths = set(plant.root.iterdir())
    assert {move.before for move in replay(request).moves} == {None}
    assert set(plant.root.iterdir()) == paths

    deliveries = [plant.start(device, StageSpec(source, (target,))) for target in spec.targets]
    preview = replay(request)
    assert preview.error is None and None not in {move.before for move in preview.moves}
    for delivery in deliveries:
        delivery._target.write([], dict(delivery._target.written))  # fails if the preview has fenced the stage
        delivery._close()
    assert replay(replace(request, is_dry_run=False)) == preview


def test_a_damaged_claim_stops_the_stage(plant: Plant, broker: Running) -> None:
    insert_labels(plant.root / "till.db", "a")
    plant.deliver(broker, SOURCES["sales"])
    next(plant.root.glob("*/.*.claim")).write_text("{")
    with pytest.raises(Conflict, match="cannot read the claim"):
        plant.deliver(broker, SOURCES["sales"])


@pytest.mark.parametrize("respelled", [False, True])
def test_positions_of_the_released_version_are_adopted(
    plant: Plant, server: Server, monkeypatch: pytest.MonkeyPatch, respelled: bool
) -> None:
    with tarfile.open(RELEASED) as archive:
        archive.extractall(plant.root)
    device, central, url = plant.boot("edge"), plant.boot("central"), server.url(f"released{respelled:d}")
    subprocess.run([program("psql"), "-Xq", "-v", "ON_ERROR_STOP=1", "-f", "plant.sql", url], check=True)
    produce_labels(device.address, "ef")
    insert_labels(plant.root / "till.db", "ef")
    for name, source in SOURCES.items():
        monkeypatch.setenv("HEADWORKS_UNIT", name)
        plant.targets = Targets(name, plant.root, central.address, url)
        plant.check("abcd")
        plant.deliver(device, source, respelled=respelled)
        plant.check("abcdef")
    keys = server.ask("select count(distinct stage) from headworks_positions", f"released{respelled:d}")
    assert keys == "2", "the released version must find the positions after a downgrade"
    assert not plant.incidents
