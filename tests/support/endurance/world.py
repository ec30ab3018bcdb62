"""The server and the edge node of an endurance run, the servers around them, and the true time."""

import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import yaml
from redis import Redis

from headworks.client import Client
from support import freezing
from support.cli import Done
from support.debian_programs import unpacked
from support.endurance import configuration, outside
from support.endurance.configuration import EDGE, PROGRAMS, SERVER, Settings
from support.endurance.field_devices import Instrument, SparkplugNode
from support.endurance.trace import Trace
from support.fake_clock import DAY
from support.modbus_fleet import modbus_fleet
from support.mosquitto import Mosquitto, mosquitto
from support.opcua import add_variable, opcua_server, use_clock
from support.ports import free_port
from support.power_cuts import Machine, machine
from support.redis import redis_server
from support.tunnels import with_openssh
from support.waiting import TIMEOUT_S

DISK_MB = {SERVER: 400, EDGE: 100}
NEAR_S = 14 * DAY
UNAVAILABLE = 69  # the exit status while the system process restarts


@dataclass
class World:
    """Operations act on this. A machine's clock shows the true time unless a fault has set it."""

    trace: Trace
    machines: dict[str, Machine]
    receiver: outside.Receiver
    uplink: outside.Uplink
    mqtt: Mosquitto
    settings: Settings
    started_at: float
    published: list[tuple[str, bytes]]  # by the MQTT target
    sample: Any  # an OPC UA variable
    redis: Redis = field(init=False)
    instrument: Instrument = field(init=False)
    sparkplug: SparkplugNode = field(init=False)
    wrong_clocks: set[str] = field(default_factory=set)
    shop_releases: list[str] = field(default_factory=list)  # the last one is current
    deployments: int = 0
    has_grants: bool = False
    loaded_readings: list[tuple[str, float]] = field(default_factory=list)
    passed_s: float = 0.0  # in addition to the real time
    disk_fills: int = 0
    near_future: float = 0.0  # the latest reading of a clock that was ahead by less than NEAR_S
    _real_start: float = field(default_factory=time.time)

    @property
    def server(self) -> Machine:
        return self.machines[SERVER]

    @property
    def days(self) -> float:
        return (self.now() - self.started_at) / DAY

    def now(self) -> float:
        """The true time."""
        return self.started_at + self.passed_s + time.time() - self._real_start

    def advance(self, seconds: float) -> None:
        """Let time pass everywhere."""
        self.passed_s += seconds
        for box in self.machines.values():
            box.clock.advance(seconds)
        self.trace(f"  {seconds:.0f} s pass, until {datetime.fromtimestamp(self.now(), UTC):%F %T}")

    def pass_time_until(self, is_reached: Callable[[], object], what: str) -> float:
        """Let time pass in small steps, and return how much."""
        return freezing.pass_time_until(self.machines.values(), self.advance, is_reached, what)

    def set_clock(self, node: str, wall: float | None) -> None:
        """Set a wrong time, or with None, correct the clock as NTP does."""
        clock = self.machines[node].clock
        if node in self.wrong_clocks and clock.now() < self.now() + NEAR_S:
            self.near_future = max(self.near_future, clock.now())
        clock.synchronize(wall is None)
        clock.set(self.now() if wall is None else wall)
        self.wrong_clocks = self.wrong_clocks - {node} if wall is None else self.wrong_clocks | {node}
        self.trace(f"  the clock of {node} is set to {datetime.fromtimestamp(clock.now(), UTC):%F %T}")

    def boot(self, node: str) -> None:
        box = self.machines[node]
        box.power_on()
        box.clock.synchronize(node not in self.wrong_clocks)
        self.hw(node, "up", "-d").good()

    def hw(self, node: str, *words: str) -> Done:
        """Run a command like an operator, who tries again while the platform is unavailable."""
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            done = self.machines[node].hw(*words)
            failure = f" exited with status {done.code}: {done.err.strip()}" if done.code else ""
            self.trace(f"  {node}: hw {' '.join(words)}{failure}")
            if done.code != UNAVAILABLE or time.monotonic() > deadline:
                return done
            time.sleep(1)

    def units(self, node: str) -> list[dict[str, Any]]:
        """The entries of `hw ps --json` for one node."""
        return list(Client(self.machines[node].home).units()["units"])

    def write_platform(self) -> None:
        with (self.server.folder / "platform.yaml").open("w") as file:
            yaml.safe_dump(configuration.platform(self.settings), file)
            file.flush()
            os.fsync(file.fileno())

    def deploy(self, app: str) -> None:
        """Deploy a new release of `shop` or `field`."""
        self.deployments += 1
        release, directory = f"v{self.deployments}", self.server.root / app
        describe = {"shop": configuration.shop, "field": configuration.field_app}[app]
        shutil.copytree(PROGRAMS, directory, dirs_exist_ok=True)
        (directory / "app.yaml").write_text(yaml.safe_dump(describe(self.settings, release)))
        self.hw(SERVER, "deploy", str(directory), "--release", release).good()
        self.shop_releases += [release] if app == "shop" else []

    def sql(self, query: str, database: str = "app_main") -> list[list[str]]:
        """Query the provisioned database with psql."""
        password = (self.server.home / "secrets/db.admin.password").read_text().strip()
        address = f"postgresql://postgres:{password}@127.0.0.1:{self.settings.database_port}/{database}"
        return [line.split("|") for line in _output("psql", "-XAtw", address, "-c", query).splitlines()]

    def records(self, node: str, topic: str) -> list[dict[str, Any]]:
        """Read a whole topic with kcat."""
        options = "-C", "-e", "-t", topic, "-X", "isolation.level=read_committed", "-X", "fetch.wait.max.ms=10"
        return [json.loads(line) for line in _output("kcat", "-qJ", "-b", self.broker(node), *options).splitlines()]

    def broker(self, node: str) -> str:
        return str(Client(self.machines[node].home).platform()["bootstrap"])


def _output(*command: str) -> str:
    result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert result.returncode == 0, f"{command[0]} failed: {result.stderr}"
    return result.stdout


@contextmanager
def running_world(trace: Trace, directory: Path, started_at: float) -> Iterator[World]:
    """Both nodes run, with their apps deployed. `directory` is for the files that must survive every fault."""
    for program in ("kcat", "psql"):
        if shutil.which(program) is None:
            pytest.skip(f"the checker needs {program}")
    with ExitStack() as stack:
        stack.enter_context(with_openssh())
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        receiver, mqtt = stack.enter_context(outside.receiver(trace)), stack.enter_context(mosquitto(directory))
        uplink = stack.enter_context(outside.uplink(free_port()))
        machines = {node: stack.enter_context(machine(size, fake_clock=True)) for node, size in DISK_MB.items()}
        (programs := machines[SERVER].root / "bin").mkdir()
        shutil.copy(unpacked("nginx") / "usr/sbin/nginx", programs)
        patch.setenv("PATH", str(programs), prepend=":")
        redis_port = stack.enter_context(redis_server("--requirepass", "")).port
        settings = Settings(directory, receiver.url, mqtt.url, f"redis://127.0.0.1:{redis_port}/0")
        settings.logger_file.touch()
        published = stack.enter_context(mqtt.subscribed("orders"))
        settings.modbus_ports = stack.enter_context(modbus_fleet(2)).ports
        plc = stack.enter_context(opcua_server(settings.opcua_port, lambda server: server.disable_clock()))
        sample = add_variable(plc.nodes.objects, configuration.SAMPLE_NODE, "Sample", "")
        world = World(trace, machines, receiver, uplink, mqtt, settings, started_at, published, sample)
        use_clock(plc, world.now)
        world.redis = stack.enter_context(Redis.from_url(settings.redis_url))
        world.instrument = stack.enter_context(closing(Instrument(settings.instrument_port)))
        world.sparkplug = stack.enter_context(closing(SparkplugNode(mqtt.port, world.now)))
        try:
            _install(world)
            yield world
        except BaseException:
            trace.keep_logs(machines)
            raise


def _install(world: World) -> None:
    for node, box in world.machines.items():
        world.set_clock(node, None)
        box.folder = box.disk / "site"
        box.folder.mkdir()
    (world.machines[EDGE].folder / "platform.yaml").write_text(yaml.safe_dump(configuration.edge_platform()))
    shutil.copy(PROGRAMS / "billing.py", world.server.folder)
    world.write_platform()
    world.hw(SERVER, "up", ".", "--wait").good()
    addresses = "--address", f"127.0.0.1:{world.uplink.port}", "--listen", f"127.0.0.1:{world.uplink.goal}"
    token = world.hw(SERVER, "node", "invite", "--edge", "--json", "--node", SERVER, *addresses).good().json["word"]
    world.machines[EDGE].hw("node", "join", token, "--node", EDGE, "--address", f"127.0.0.1:{free_port()}").good()
    world.hw(EDGE, "up", ".", "-d").good()
    world.deploy("field")
    world.deploy("shop")
    world.hw(SERVER, "alert", "silence", "spare-*", "--for", "30d").good()  # must hide no other alert
    for box in world.machines.values():
        box.sync()
