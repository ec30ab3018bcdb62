"""Upgrades of a service with one instance: its runs never overlap, and `tcp` and `log` smoke tests decide."""

import os
import signal
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from headworks.client import Client
from headworks.errors import Unavailable
from headworks.operations.listener import Listener
from headworks.operations.releases import deployment
from headworks.operations.releases.preparation import Source
from support.cli import Done, Site, site
from support.ports import free_port
from support.waiting import wait_for

APP = """
version: 2
app: {app}
release: "{release}"
services:
  till:
    command: [sh, till.sh, "{release}", "{journal}"]
    ready: {{log: open}}
    stop: {{grace: 2m}}
    upgrade: {{healthy_for: 200ms, smoke: [{smoke}]}}
"""
TILL = """
trap 'sleep 0.5; echo "end $1" >> "$2"; exit' TERM  # slowly, so that a run that begins too early is seen
echo "begin $1" >> "$2"
echo "open with $1"
while :; do sleep 0.1; done
"""
LISTENER = """
import socket, sys
server = socket.create_server(("127.0.0.1", int(sys.argv[1])))
print("open")
while True:
    server.accept()[0].close()
"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as instance:
        instance.up()
        yield instance


def deploy(here: Site, app: str, release: str, smoke: str = "", script: str = TILL) -> Done:
    folder = here.root / app
    folder.mkdir(exist_ok=True)
    text = APP.format(app=app, release=release, smoke=smoke, journal=here.root / f"{app}.txt")
    (folder / "app.yaml").write_text(text)
    (folder / "till.sh").write_text(script)
    return here.hw("deploy", str(folder))


def test_one_instance_never_has_two_runs(here: Site) -> None:
    deploy(here, "single", "1").good()
    deploy(here, "single", "2").good()
    here.hw("rollback", "single").good()
    assert (here.root / "single.txt").read_text().splitlines() == ["begin 1", "end 1", "begin 2", "end 2", "begin 1"]


@pytest.mark.slow
@pytest.mark.parametrize("victim", ["system", "boot"])
def test_runs_never_overlap_while_a_child_exits_slowly_and_the_platform_is_killed(here: Site, victim: str) -> None:
    """The main process exits immediately. The release fails, so the rollback is covered too."""
    app, script = f"slow-{victim}", f"({TILL.replace('sleep 0.5;', 'echo asked >> $2; sleep 2;')}) & wait"
    deploy(here, app, "1", "{log: 'with 1'}", script).good()
    journal = here.root / f"{app}.txt"
    with ThreadPoolExecutor(1) as pool:
        done = pool.submit(deploy, here, app, "2", "{log: 'with 1'}", script)
        wait_for(lambda: "asked" in journal.read_text(), "the old run to be asked to end")
        os.kill(here.pid(victim), signal.SIGKILL)
        assert done.result().code == 6, done.result()
    lines = [line for line in journal.read_text().splitlines() if line != "asked"]
    assert lines == ["begin 1", "end 1", "begin 2", "end 2", "begin 1"]


class LosesResponses(Client):
    def exchange(self, method, target, *arguments, **options):
        response = super().exchange(method, target, *arguments, **options)
        if method == "POST" and target.endswith("/releases"):
            raise Unavailable("cannot get a response: connection lost")
        return response


@pytest.mark.slow
def test_a_deployment_is_followed_after_its_response_is_lost(here: Site) -> None:
    deploy(here, "lost", "1").good()
    file = here.root / "lost/app.yaml"
    file.write_text(file.read_text().replace('"1"', '"2"'))
    result = deployment.deploy(Listener(print), LosesResponses(here.home), Source(file.parent, "lost"))
    assert (result["exit_code"], result["release"], result["number"]) == (0, "2", 2)
    assert (here.root / "lost.txt").read_text().splitlines() == ["begin 1", "end 1", "begin 2"]


@pytest.mark.slow
def test_a_log_smoke_test_reads_only_the_new_run(here: Site) -> None:
    smoke = "{log: 'with apples'}"
    deploy(here, "logged", "apples", smoke).good()
    done = deploy(here, "logged", "pears", smoke)
    assert done.code == 6 and "rolled back logged to apples" in done.err and "smoke test" in done.err, done.err


@pytest.mark.slow
def test_a_tcp_smoke_test_needs_the_port_of_the_new_run(here: Site) -> None:
    port = free_port()
    smoke, serves = f"{{tcp: {port}}}", f"exec {sys.executable} -uc '{LISTENER}' {port}"
    deploy(here, "port", "1", smoke, serves).good()
    done = deploy(here, "port", "2", smoke)
    assert done.code == 6 and "rolled back port to 1" in done.err and "smoke test: tcp" in done.err, done.err
