"""`hw doctor` on a running platform with real faults. Each test is named after its check."""

import json
import os
import re
import resource
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec import structs

from headworks.client import Client
from headworks.nodes import identity
from headworks.operations.doctor import CheckedPlatform, units
from headworks.streams.client.embedded import EmbeddedClient
from support.broker_server import Wire, running
from support.broker_talk import create
from support.cli import SLEEPER, Site, site, troubles
from support.ports import free_port
from support.processes import end_tree
from support.waiting import wait_for

pytestmark = pytest.mark.ordered


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    """A shared platform; each test applies its own configuration and repairs its faults."""
    with site() as test_site:
        test_site.up()
        yield test_site


def test_doctor_checks_socket_modes(here: Site) -> None:
    sock = here.home / "runtime/boot/sock"
    sock.chmod(0o666)
    try:
        assert "other users can open" in troubles(here, "socket-modes")[0]
    finally:
        sock.chmod(0o600)


def test_doctor_checks_boot(here: Site) -> None:
    boot = here.pid("boot")
    os.kill(boot, signal.SIGSTOP)
    try:
        assert troubles(here, "boot") == [f"the boot process (pid {boot}) is not responding"]
        assert f"boot pid {boot}, system not responding" in here.hw("status").out
    finally:
        os.kill(boot, signal.SIGCONT)


def test_boot_version_in_a_locale_without_utf_8(here: Site) -> None:
    plain = {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    assert troubles(here, "boot-version", env=plain) == []


def test_doctor_checks_boot_version(here: Site) -> None:
    here.hw("down").good()
    older = here.root / "older"
    file = shutil.copytree(here.home / "runtime/boot/modules/hwboot", older / "hwboot") / "__init__.py"
    file.write_text(re.sub(r"""(?m)^VERSION = .*$""", 'VERSION = "0.0.9"', file.read_text()))
    try:
        here.hw("up", "-d", env={"PYTHONPATH": str(older)}).good()
        assert "runs version 0.0.9" in troubles(here, "boot-version")[0]
    finally:
        here.hw("down").good()
        here.hw("up", "-d").good()


def test_doctor_checks_system(here: Site) -> None:
    here.hw("debug", "system", "hold").good()
    try:
        wait_for(lambda: troubles(here, "system") == ["the system process is held"], "the finding")
    finally:
        here.hw("debug", "system", "release").good()


def test_doctor_checks_system_answers(here: Site) -> None:
    def found() -> bool:
        """Boot replaces a hanging system process by itself, so on a slow machine it may take another try."""
        Client(here.home).call("GET", "/v1/platform")
        system = here.pid("system")
        os.kill(system, signal.SIGSTOP)
        try:
            return any(
                "is running, but a request failed: cannot get a response" in text
                for text in troubles(here, "system-answers")
            )
        finally:
            os.kill(system, signal.SIGCONT)

    wait_for(found, "the finding")


def test_doctor_checks_strangers(here: Site) -> None:
    stranger = subprocess.Popen(["sleep", "86400"], env=here.environment(HEADWORKS_RUN="main/ghost#7"))
    try:
        assert f"process {stranger.pid} (main/ghost#7) is not tracked by the boot process" in troubles(
            here, "strangers"
        )
    finally:
        end_tree(stranger.pid)
        stranger.wait()


def test_doctor_checks_nodes(here: Site) -> None:
    with socket.create_server(("127.0.0.1", free_port())) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        identity.save(here.home, identity.Identity("edge", "test", address, address, "edge", address, "1"))
        try:
            os.kill(here.pid("system"), signal.SIGKILL)
            wait_for(lambda: troubles(here, "nodes") == [f"cannot listen on {address}: address already in use"])
        finally:
            identity.remove(here.home)
            os.kill(here.pid("system"), signal.SIGKILL)
    wait_for(lambda: not troubles(here, "nodes") and Client(here.home).call("GET", "/v1/nodes")["warning"] == "")


def test_doctor_checks_as_wanted(here: Site) -> None:
    here.write('services: {broken: {command: [sh, -c, "exit 3"], restart: never}}')
    here.hw("up", str(here.folder), "-d").good()
    here.until("broken", "failed")
    assert "broken failed" in troubles(here, "as-wanted")[0]


def test_doctor_checks_topics(here: Site, short_path: Path) -> None:
    """Another platform's cluster has a topic of this name, with more partitions."""
    topics = SLEEPER + "topics: {levels: {partitions: 1}}\n"
    here.write(topics)
    here.hw("up", str(here.folder), "-d").good()
    wait_for(lambda: here.hw("topic", "describe", "levels").code == 0, "the topic")
    assert troubles(here, "topics") == []
    with running(short_path) as other, Wire(other.address) as wire:
        create(wire, "levels", 2)
        here.write(f"{topics}engines: {{streams: 'kafka://{other.address}'}}\n")
        here.hw("up", str(here.folder), "-d").good()
        findings = wait_for(lambda: troubles(here, "topics"), "the fault of the topic")
        assert "levels does not match its declaration" in findings[0]
        with EmbeddedClient(other.address) as cluster:
            cluster.delete_topic("levels")
        wait_for(lambda: troubles(here, "topics") == [], "the topic to be made again, as declared")
        here.write(topics)
        here.hw("up", str(here.folder), "-d").good()


def test_doctor_checks_dead_letters(here: Site) -> None:
    """A handler raises an exception. The output has the traceback, and `hw why` reports the dead letter."""
    (here.folder / "cook.py").write_text(
        "from headworks.unit import topics\n"
        "def handle(order):\n    raise ValueError('it is cold')\n"
        "topics.write('orders', 'soup')\ntopics.each('orders', handle)\n"
    )
    here.write(
        "services: {cook: {command: [python, cook.py]}}\ntopics: {orders: {attempts: 2, backoff: 10ms}}\n"
        "alerts: {after: 1s}"
    )
    here.hw("up", str(here.folder), "-d").good()
    (finding,) = wait_for(lambda: troubles(here, "dead-letters"), "the dead letter")
    assert "1 record of orders could not be processed" in finding
    wait_for(lambda: "hw topic redrive orders" in here.hw("logs", "cook").out, "its last words")
    output = here.hw("logs", "cook").out
    assert output.count("Traceback") == 2 and output.count("ValueError: it is cold") >= 2
    wait_for(lambda: "was dead-lettered: ValueError: it is cold" in here.hw("why", "cook").out, "`hw why` to say it")
    wait_for(lambda: "1 record of orders could not be processed" in here.hw("status").out, "`hw status` to say it")
    letters = here.hw("topic", "tail", "orders.dlq").good()
    assert letters.out.endswith('"soup"\n') and letters.err == "  error: ValueError: it is cold\n"
    wait_for(lambda: "1 record of orders" in here.hw("alert", "ls", "--json").out, "the alert")
    here.hw("topic", "produce", "orders", "1").good()
    wait_for(lambda: "2 records of orders" in here.hw("alert", "ls", "--json").out, "the current count")
    here.hw("stop", "cook").good()
    here.hw("topic", "empty", "orders.dlq", "--yes").good()
    assert troubles(here, "dead-letters") == []
    lines = here.hw("status").out.splitlines()
    assert not [line for line in lines if "could not be processed" in line and "  Alert" not in line], "only events"


def test_doctor_checks_broker_limits(here: Site) -> None:
    """Descriptor exhaustion is reported, loses no record, and clears after recovery."""
    here.write(SLEEPER + "topics: {levels: {}}")
    here.hw("up", str(here.folder), "-d").good()
    here.hw("topic", "produce", "levels", "1").good()
    broker = int((here.home / "runtime/broker/pid").read_text().split()[0])
    host, _, port = here.hw("status", "--json").json["bootstrap"].rpartition(":")
    before = resource.prlimit(broker, resource.RLIMIT_NOFILE)
    taken = {int(fd) for fd in os.listdir(f"/proc/{broker}/fd")}
    free = next(number for number in range(len(taken) + 1) if number not in taken)
    resource.prlimit(broker, resource.RLIMIT_NOFILE, (free, before[1]))
    try:
        with socket.create_connection((host, int(port))):  # which the broker cannot accept
            wait_for(lambda: "open" in troubles(here, "broker-limits")[0], "the shortage to be told")
        assert "the broker is low on resources" in here.hw("status").out and "corrupt" not in here.hw("status").out
    finally:
        resource.prlimit(broker, resource.RLIMIT_NOFILE, before)
    wait_for(lambda: troubles(here, "broker-limits") == [], "the shortage to be over")
    here.hw("topic", "produce", "levels", "2").good()
    assert int((here.home / "runtime/broker/pid").read_text().split()[0]) == broker


def test_doctor_checks_conditions(here: Site) -> None:
    """The check reports only conditions that no other check covers."""
    tasks = "tasks: {load: {command: [sh, -c, 'echo lost; exit 1'], incident_log: lost, trigger: on-start}}"
    here.write(SLEEPER + tasks)
    here.hw("up", str(here.folder), "-d").good()
    wait_for(lambda: len(troubles(here, "conditions")) == 2, "the failure and the incident")
    checks = json.loads(here.hw("doctor", "as-wanted", "conditions", "--json").out)["checks"]
    assert [len(check["troubles"]) for check in checks] == [1, 1]
    here.hw("topic", "ack", "load").good()


def test_doctor_checks_restarts(here: Site) -> None:
    again = "{backoff: 1ms, backoff_max: 1ms, intensity: 1000 in 1s}"
    here.write(f'services: {{restless: {{command: [sh, -c, "exit 3"], restart: {again}}}}}')
    here.hw("up", str(here.folder), "-d").good()
    wait_for(lambda: here.units()["restless"]["restarts"] >= 5, "five restarts")
    assert "restless was restarted" in troubles(here, "restarts")[0]

    later = CheckedPlatform(here.home)  # an hour after the last start
    vars(later)["units"] = [{**here.units()["restless"], "started_at": time.time() - 4000}]
    assert list(units.restarts(later)) == []


def test_doctor_checks_configuration(here: Site) -> None:
    here.write(SLEEPER)
    here.hw("up", str(here.folder), "-d").good()
    assert troubles(here, "configuration") == []
    checked = CheckedPlatform(here.home)
    checked.__dict__["spec"] = structs.replace(checked.spec, digest="of a version that knew fewer fields")
    assert list(units.configuration(checked)) == []
    here.write(SLEEPER + "  another: {command: [sleep, 1]}\n")
    assert "has unapplied changes" in troubles(here, "configuration")[0]


def test_a_new_file_that_a_pattern_includes_is_a_changed_configuration(here: Site) -> None:
    more = here.folder / "more"
    more.mkdir()
    here.write(f"include: more/*.yaml\n{SLEEPER}")
    here.hw("up", str(here.folder), "-d").good()
    assert troubles(here, "configuration") == []
    (more / "notes.txt").write_text("no unit")
    assert "unapplied changes" not in (result := here.hw("status")).out + result.err
    (more / "another.yaml").write_text("services: {another: {command: [sleep, 1]}}")
    assert "more has unapplied changes" in (result := here.hw("status")).out + result.err
    file = here.write("services: [")
    assert "the next `hw apply` would fail" in troubles(here, "configuration")[0]
    file.unlink()
    assert "is missing" in troubles(here, "configuration")[0]


def test_doctor_checks_folders(here: Site) -> None:
    work = here.folder / "work"
    work.mkdir()
    here.write("tasks: {report: {command: [sleep, 1], directory: work}}")
    here.hw("up", str(here.folder), "-d").good()
    assert troubles(here, "folders") == []
    work.rmdir()
    assert "does not exist" in troubles(here, "folders")[0]


def test_doctor_checks_programs(here: Site) -> None:
    program = here.folder / "report.sh"
    program.write_text("#!/bin/sh\n")
    program.chmod(0o755)
    here.write("tasks: {report: {command: [./report.sh]}}")
    here.hw("up", str(here.folder), "-d").good()
    assert troubles(here, "programs") == []
    program.chmod(0o644)
    assert "program ./report.sh not found" in troubles(here, "programs")[0]


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root: becoming another user")
def test_doctor_checks_other_users(here: Site) -> None:
    here.write('services: {other: {command: [sleep, "86400"], user: nobody, ready: spawned}}')
    here.hw("up", str(here.folder), "-d").good()
    assert f"other runs as nobody, who cannot access {here.root}," in troubles(here, "other-users")[0]


def test_doctor_checks_variables(here: Site) -> None:
    secret = here.home / "secrets/password"
    secret.parent.mkdir(exist_ok=True)
    secret.write_text("x")
    secret.chmod(0o600)
    here.write('tasks: {report: {command: [sleep, 1], env: {PASSWORD: "${secret:password}"}}}')
    here.hw("up", str(here.folder), "-d").good()
    assert troubles(here, "variables") == []
    secret.unlink()
    assert "password" in troubles(here, "variables")[0]


def test_doctor_checks_addresses(here: Site) -> None:
    port = free_port()  # no other test listens there when this one has closed it
    with socket.create_server(("127.0.0.1", port)):
        health = f'{{tcp: "127.0.0.1:{port}", every: 1h}}'
        here.write(f'services: {{web: {{command: [sleep, "86400"], ready: spawned, health: {health}}}}}')
        here.hw("up", str(here.folder), "-d").good()
        here.until("web", "ready")
        assert troubles(here, "addresses") == []
    assert f"127.0.0.1:{port} refuses connections" in troubles(here, "addresses")[0]


def test_doctor_checks_broker(here: Site) -> None:
    """The broker's port belongs to another program: each command reports that, and soon."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        here.write(f"engines: {{streams: 'embedded://{address}'}}")
        here.hw("up", str(here.folder), "-d").good()
        wait_for(lambda: troubles(here, "broker"), "the broker to fail again and again")
        assert f"cannot listen on {address}" in troubles(here, "broker")[0]
        assert address in here.hw("status").out
        refused = here.hw("topic", "ls")
        assert refused.code == 69 and f"cannot listen on {address}" in refused.err
    here.hw("topic", "ls").good()
    assert troubles(here, "broker") == []
