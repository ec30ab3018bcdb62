"""Upgrades of a deployed app on a real platform: waves, automatic rollback, and uninterrupted service."""

import socket
import sqlite3
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from statistics import median
from typing import Any

import msgspec
import pytest

from headworks.client import Client
from headworks.model.releases.releases import Release, Upgrade
from headworks.model.scheduling.triggers import Manual, OnStart
from headworks.model.specs import PlatformSpec, Probe, Ready, Stop, UnitSpec
from support.cli import Site, site
from support.platform import Platform
from support.ports import free_port
from support.sizes import size
from support.waiting import wait_for

pytestmark = pytest.mark.ordered

SERVER = """
import os, select, signal, socket, sys, time
server, word = socket.socket(fileno=3), sys.argv[1]
if word.startswith("crash"):
    sys.exit(1)
if word.startswith("hang"):
    time.sleep(86400)
server.setblocking(False)
told, tell = os.pipe()
signal.signal(signal.SIGTERM, lambda *_: os.write(tell, b"."))
while told not in select.select([server, told], [], [])[0]:
    try:
        link, _ = server.accept()
    except BlockingIOError:  # another instance was quicker
        continue
    link.setblocking(True)
    asked = link.recv(1000)
    if word.startswith("slow") and b"/check" in asked:
        time.sleep(60)
    bad = word.startswith("bad") and b"/check" in asked
    body = b"no table prices" if bad else f"{word} {os.environ['HEADWORKS_INSTANCE']}".encode()
    head = b"HTTP/1.1 " + (b"500 no" if bad else b"200 so") + b"\\r\\nConnection: close"
    link.sendall(head + b"\\r\\n\\r\\n" + body)
    link.close()
"""


LARGE = "x" * 100_000  # so a release takes several entries of the store
KINDS = ("bad", "crash", "hang", "slow")
BACK_S = 2.0
SLOW_MACHINE = 5  # a busy machine may take so many times longer now and then


class Users:
    """Sends requests to the app continuously and counts the responses."""

    def __init__(self, port: int) -> None:
        self.port, self.answers, self.is_over = port, Counter[str](), threading.Event()
        self._thread = threading.Thread(target=self._ask)
        self._thread.start()

    def _ask(self) -> None:
        while not self.is_over.wait(0.01):
            try:
                with socket.create_connection(("127.0.0.1", self.port), timeout=20) as link:
                    link.sendall(b"GET / HTTP/1.1\r\n\r\n")
                    received = b""
                    while more := link.recv(1000):
                        received += more
                self.answers[received.partition(b"\r\n\r\n")[2].decode() or "nothing"] += 1
            except OSError as error:
                self.answers[f"failed: {error}"] += 1

    def leave(self) -> Counter[str]:
        self.is_over.set()
        self._thread.join()
        return self.answers


class Shop:
    """The app of these tests, without `hw deploy`: its releases need no files."""

    def __init__(self, here: Site) -> None:
        self.here, self.client, self.port = here, Client(here.home), free_port()

    def release(self, name: str, port: int = 0, deadline_s: float = 300.0) -> Release:
        """Two instances on one socket, after a migration."""
        port = port or self.port
        url = f"http://127.0.0.1:{port}"
        smoke = (Probe("http", f"{url}/check", every_s=0.2, timeout_s=10.0, failures=2),)
        log = f"{self.here.root}/migrations"
        units = (
            UnitSpec("shop", "migrate", "task", ("sh", "-c", f"echo {name} >> {log}; test {name} != broken"), "/",
                     triggers=(Manual(),), upgrade=Upgrade(0)),
            UnitSpec("shop", "api", "service", (sys.executable, "-c", SERVER, name), "/", triggers=(OnStart(),),
                     instances=2, stop=Stop(grace_s=1.0), listen={"web": f"tcp://127.0.0.1:{port}"},
                     ready=Ready("http", probe=Probe("http", f"{url}/", every_s=0.1, timeout_s=10.0)),
                     upgrade=Upgrade(1, smoke, healthy_for_s=0.5, deadline_s=deadline_s)),
            *(UnitSpec("shop", f"spare-{number}", "task", ("true",), "/", env={"LARGE": LARGE}) for number in range(3)),
        )  # fmt: skip
        spec = PlatformSpec("test", {unit.full_name: unit for unit in units})
        return Release("shop", name, f"digest of {name}", spec, source="folder")

    def deploy(self, release: Release) -> Any:
        """Ask for a release, as `hw deploy` does."""
        (self.here.home / "modules/shop/version" / release.name).mkdir(parents=True, exist_ok=True)
        return self.client.call("POST", "/v1/apps/shop/releases", msgspec.to_builtins(release))

    def over(self, request: str) -> Any:
        """Return the request once it has finished."""
        return wait_for(lambda: self._closed(request), "the upgrade to end")

    def _closed(self, request: str) -> Any:
        current = self.client.request(request, wait_s=5)
        return current if current["status"] != "open" else None

    def took_s(self) -> float:
        """Return the duration of the latest upgrade, including its rollback."""
        times = {event["kind"]: event["at"] for event in self.client.events()["events"] if event["about"] == "shop"}
        return float(times["RolledBack"] - times["UpgradeStarted"])

    def migrations(self) -> list[str]:
        return Path(self.here.root, "migrations").read_text().split()

    def released(self) -> set[str]:
        """The current release."""
        return {app["release"] for app in self.client.call("GET", "/v1/apps")["apps"] if app["name"] == "shop"}

    def runs(self) -> dict[str, str]:
        units = self.client.units()["units"]
        return {str(unit["instance"]): unit["run"] for unit in units if unit["name"] == "api"}


@pytest.fixture(scope="module")
def shop() -> Iterator[Shop]:
    with site() as here:
        here.up()
        shop = Shop(here)
        first = shop.deploy(shop.release("good-1"))
        assert (first["from"], first["to"], first["release"]) == ("", "good-1", 1)
        assert shop.over(first["request"])["result"] == "deployed shop good-1"
        yield shop


def test_a_good_release_reaches_all_instances_without_downtime(shop: Shop) -> None:
    before, users = shop.runs(), Users(shop.port)
    done = shop.over(shop.deploy(shop.release("good-2"))["request"])
    answers = users.leave()
    assert done["status"] == "done", done
    assert shop.migrations() == ["good-1", "good-2"]
    assert {answer.split()[0] for answer in answers} == {"good-1", "good-2"}, answers
    assert not set(before.values()) & set(shop.runs().values())
    (app,) = [app for app in shop.client.call("GET", "/v1/apps")["apps"] if app["name"] == "shop"]
    assert (app["release"], app["source"], app["upgrade"], app["units"]) == ("good-2", "deployment", None, 5)


def test_bad_responses_reach_one_instance_and_cause_a_rollback(shop: Shop) -> None:
    before, users = shop.runs(), Users(shop.port)
    done = shop.over(shop.deploy(shop.release("bad-3"))["request"])
    answers = users.leave()
    assert done["status"] == "failed" and "no table prices" in done["result"], done
    assert shop.runs()["1"] == before["1"], "the other instance was never replaced"
    assert not [answer for answer in answers if answer.startswith(("failed", "nothing"))], answers
    table = shop.here.hw("releases", "shop").good().out
    assert "rolled back" in table and "no table prices" in table
    assert "bad-3" in shop.here.hw("status").good().out
    assert 'headworks_app_rolled_back{app="shop",release="good-2"} 1' in _metrics(shop)
    again = shop.here.hw("upgrade", "shop", "bad-3")
    assert again.code == 6 and "no table prices" in again.out


def _metrics(shop: Shop) -> str:
    _, body = shop.client.exchange("GET", "/v1/metrics")
    return body.decode()


def test_an_address_dropped_by_a_failed_release_is_bound_again(shop: Shop) -> None:
    users = Users(shop.port)
    assert shop.over(shop.deploy(shop.release("bad-moved", free_port()))["request"])["status"] == "failed"
    for name in ("api.1", "api.2"):
        shop.here.until(name, "ready")
    assert {answer.split()[0] for answer in users.leave()} == {"good-2"}


def test_a_failed_migration_changes_no_service(shop: Shop) -> None:
    before = shop.runs()
    done = shop.over(shop.deploy(shop.release("broken"))["request"])
    assert done["status"] == "failed" and "shop/migrate failed: exited with status 1" in done["result"]
    assert shop.runs() == before


def test_a_file_leaves_deployed_apps_alone_and_cannot_declare_them(shop: Shop) -> None:
    here, before = shop.here, shop.runs()
    here.write("services:\n  other: {command: [sleep, '86400'], ready: spawned}\n")
    planned = here.hw("plan", "--json").good().json
    assert {change["unit"] for change in planned["changes"]} == {"main/other", "main/sleeper"}
    here.hw("apply").good()
    assert shop.runs() == before
    assert sorted(shop.client.config()["spec"]["units"]) == ["main/other"]
    assert "shop/api" in shop.client.config(everything=True)["spec"]["units"]

    (here.folder / "shop.yaml").write_text("version: 2\napp: shop\nservices: {web: {command: [sleep, '1']}}\n")
    here.write("include: [shop.yaml]\n")
    for command in ("plan", "apply"):
        refused = here.hw(command)
        assert refused.code == 2 and "shop.yaml:3" in refused.err and "good-2" in refused.err, refused
    whole = {"spec": {"name": "test", "units": {"shop/web": _unit("shop", "web")}}}
    with pytest.raises(Exception, match=r"is already deployed \(shop good-2"):
        shop.client.call("PUT", "/v1/config", whole)
    (here.folder / "shop.yaml").unlink()


def _unit(app: str, name: str) -> Any:
    return msgspec.to_builtins(UnitSpec(app, name, "service", ("sleep", "1"), "/"))


def test_rollback_returns_to_the_release_before_and_runs_no_tasks(shop: Shop) -> None:
    ran = shop.migrations()
    planned = shop.here.hw("rollback", "shop", "--plan").good().out
    assert "good-2 → good-1" in planned and "restart" in planned
    assert "rolled back shop to good-1" in shop.here.hw("rollback", "shop").good().out
    assert shop.migrations() == ran
    assert shop.here.hw("versions", "--json").good().json["apps"][0]["release"] == "good-1"


def test_versions_shows_the_digest_of_each_release(shop: Shop) -> None:
    (app,) = [entry for entry in shop.here.hw("versions", "--json").good().json["apps"] if entry["name"] == "shop"]
    assert app["digest"] == f"digest of {app['release']}"
    assert app["digests"] == {name: f"digest of {name}" for name in (app["release"], *app["others"])}
    table = shop.here.hw("versions").good().out
    assert "DIGEST" in table and table.count("digest of") == len(app["digests"])


def test_an_app_stops_and_starts_as_a_whole(shop: Shop) -> None:
    shop.here.hw("app", "stop", "shop").good()
    assert {unit["found"] for unit in shop.client.units()["units"] if unit["app"] == "shop"} == {"inactive"}
    shop.here.hw("app", "start", "shop").good()
    shop.here.until("api.2", "ready")


def test_a_file_that_was_rolled_back_is_not_applied_again_by_itself(shop: Shop) -> None:
    here = shop.here
    here.write("services:\n  other: {command: [sleep, '100001'], ready: spawned}\n")
    here.hw("up", ".", "-d").good()
    rollback = here.hw("rollback").good()
    assert "rolled back platform.yaml to" in rollback.out and "does not undo edits" in rollback.err
    command = shop.client.config()["spec"]["units"]["main/other"]["command"]
    assert command == ["sleep", "86400"]
    stderr = here.hw("up", ".", "-d").good().err
    assert "was rolled back" in stderr and "--again" in stderr
    assert shop.client.config()["spec"]["units"]["main/other"]["command"] == command
    assert "hw up DIRECTORY --again" in here.hw("status").good().out
    here.hw("up", ".", "-d", "--again").good()
    previous = here.hw("releases", "main", "--json").json["releases"][-2]
    assert here.hw("rollback", "main", str(previous["number"]), "--plan", "--json").json["to"] == previous["name"]
    assert shop.client.config()["spec"]["units"]["main/other"]["command"] == ["sleep", "100001"]


def test_a_kill_during_an_upgrade_does_not_change_its_outcome(shop: Shop) -> None:
    for name, ends in (("good-7", "done"), ("bad-8", "failed")):
        users, request = Users(shop.port), shop.deploy(shop.release(name))["request"]
        wait_for(lambda name=name: name in shop.migrations(), "the first wave")  # type: ignore[misc]
        Platform(shop.here.home).kill_system()
        assert shop.over(request)["status"] == ends
        answers = users.leave()
        assert not [answer for answer in answers if answer.startswith(("failed", "nothing"))], answers
    apps = {app["name"]: app["release"] for app in shop.client.call("GET", "/v1/apps")["apps"]}
    assert apps["shop"] == "good-7"
    assert any("/app/shop/releases/1/" in key for key in _stored(shop)), "no release was large"


def _stored(shop: Shop) -> list[str]:
    with closing(sqlite3.connect(f"file:{shop.here.home}/runtime/data/store.sqlite?mode=ro", uri=True)) as database:
        return [key for (key,) in database.execute("select key from entry")]


def test_any_bad_release_is_rolled_back_without_downtime(shop: Shop) -> None:
    """The rollback completes within 2 s of the deadline. `BAD_RELEASES=100` sets the number of deployments."""
    good, deadline_s, late = next(iter(shop.released())), 4.0, []
    for number in range(size("BAD_RELEASES", len(KINDS))):
        name, users = f"{KINDS[number % len(KINDS)]}-{number + 20}", Users(shop.port)
        request = shop.deploy(shop.release(name, deadline_s=deadline_s))["request"]
        assert shop.over(request)["status"] == "failed"
        answers = users.leave()
        assert {answer.split()[0] for answer in answers} <= {good, name}, answers
        assert len({answer for answer in answers if answer.startswith(name)}) <= 1, "more than one instance had it"
        assert shop.released() == {good}
        late.append(shop.took_s() - deadline_s)
        assert late[-1] < SLOW_MACHINE * BACK_S, f"{name}: {late[-1]:.1f} s after its deadline"
    assert median(late) < BACK_S, late


def test_a_removed_app_can_be_deployed_again(shop: Shop) -> None:
    assert shop.over(shop.deploy(shop.release("good-8"))["request"])["status"] == "done"  # newer than all bad ones
    assert "removed shop" in shop.here.hw("app", "rm", "shop").good().out
    assert "shop" not in shop.here.hw("app", "ls").good().out
    wait_for(lambda: not [unit for unit in shop.client.units()["units"] if unit["app"] == "shop"], "all units to end")
    assert "deployed shop good-8" in shop.here.hw("upgrade", "shop", "good-8").good().out


def test_a_release_deployed_during_an_upgrade_is_queued(shop: Shop) -> None:
    first, second = (shop.deploy(shop.release(name)) for name in ("good-9", "good-10"))
    assert (second["from"], second["to"]) == ("good-9", "good-10")
    upgrade = next(item["upgrade"] for item in shop.client.call("GET", "/v1/apps")["apps"] if item["name"] == "shop")
    assert (upgrade["to"], upgrade["queued"]) == ("good-9", "good-10")
    assert [shop.over(item["request"])["result"] for item in (first, second)] == [
        "deployed shop good-9",
        "deployed shop good-10",
    ]
