"""Boot on its own shuts everything down in order, leaves no orphans and exits with status 0."""

import os
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from headworks import errors
from headworks.host import boot_process
from support.boot import Node
from support.processes import alive, end_tree, started, with_environment
from support.waiting import wait_for

NOTES_ITS_END = "trap 'sleep 0.2; echo $0 >>{home}/order; exit 0' TERM; echo up; while :; do sleep 0.05; done"


def start_ranks(node: Node) -> None:
    """Three ranks, two runs in the middle one; each writes its name when it ends."""
    for name, rank in (("first", 30), ("second.1", 20), ("second.2", 20), ("third", 10)):
        run = f"main/{name}#1"
        node.spawn(run, "/bin/sh", "-c", NOTES_ITS_END.format(home=node.home), name, stop={"grace_s": 60, "rank": rank})
        node.says(run, "up")


@pytest.mark.parametrize("way", ["shutdown", "SIGTERM", "SIGINT"])
def test_shutdown_follows_rank_order(node: Node, way: str) -> None:
    node.install()
    with subprocess.Popen(boot_process.boot_argv(node.home), stdin=subprocess.DEVNULL, start_new_session=True) as boot:
        try:
            wait_for(lambda: boot_process.hello(node.home), "boot")
            start_ranks(node)
            if way == "shutdown":
                node.ask("shutdown")
                with pytest.raises(errors.Unavailable):
                    node.spawn("main/late#1", "sleep", "1000")
            else:
                boot.send_signal(getattr(signal, way))
            assert boot.wait(60) == 0
        finally:
            end_tree(boot.pid)
    order = Path(node.home, "order").read_text().split()
    assert (order[0], set(order[1:3]), order[3]) == ("first", {"second.1", "second.2"}, "third")
    assert with_environment("HEADWORKS_HOME", node.home) == []


def test_a_suspended_system_process_does_not_delay_the_shutdown(node: Node) -> None:
    system = node.start()["system"]["pid"]
    start_ranks(node)
    os.kill(system, signal.SIGSTOP)
    assert boot_process.stop_boot(node.home)
    assert Path(node.home, "order").read_text().split()[0] == "first"
    assert not alive(system)


def test_a_suspended_boot_is_resumed_on_demand(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    pid = node.start()["pid"]
    os.kill(pid, signal.SIGSTOP)
    monkeypatch.setattr(boot_process, "HELLO_S", 0.2)
    assert wait_for(lambda: boot_process.hello(node.home), "its answer")["pid"] == pid
    os.kill(pid, signal.SIGSTOP)
    assert boot_process.stop_boot(node.home)
    assert not alive(pid)


def test_an_escaped_process_does_not_outlive_the_platform(node: Node) -> None:
    """Without environment, session or parent, the process cannot be attributed. It is listed, and killed last."""
    node.start()
    script = "trap '' TERM; (env -i setsid sh -c 'echo hidden $$; while :; do sleep 0.1; done' &); read go"
    node.spawn("main/hider#1", "/bin/sh", "-c", script, stdin="fifo")
    hidden = int(wait_for(lambda: node.output("main/hider#1").split(), "the daemon")[1])
    Path(node.home, "runtime/units/main/hider/0/stdio/stdin").write_text("go\n")
    assert node.end("main/hider#1")["survivors_killed"] == 0
    assert hidden in node.ask("list")["orphans"]
    assert boot_process.stop_boot(node.home)
    assert not alive(hidden)


def test_down_works_after_boot_has_died(node: Node) -> None:
    """The children of a killed boot are taken down in order, though no boot was started for them."""
    node.start()
    start_ranks(node)
    node.kill_boot()
    assert boot_process.stop_boot(node.home)
    assert Path(node.home, "order").read_text().split()[0] == "first"
    assert with_environment("HEADWORKS_HOME", node.home) == []
    assert boot_process.stop_boot(node.home) is False


def test_boot_notifies_systemd(node: Node) -> None:
    """READY, MAINPID, STOPPING with more time. And the units do not inherit systemd's socket."""
    node.install()
    path = f"{node.home}/systemd"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(path)
        systemd.settimeout(60)
        boot = subprocess.Popen(boot_process.boot_argv(node.home), env={"NOTIFY_SOCKET": path}, start_new_session=True)
        try:
            assert systemd.recv(1000).decode().split() == ["READY=1", f"MAINPID={boot.pid}"]
            node.spawn("main/env#1", "/usr/bin/env")
            node.end("main/env#1")
            assert "NOTIFY_SOCKET" not in node.output("main/env#1")
            boot.terminate()
            notification = dict(line.split("=") for line in systemd.recv(1000).decode().split())
            assert notification["STOPPING"] == "1" and int(notification["EXTEND_TIMEOUT_USEC"]) >= 10_000_000
            assert boot.wait(60) == 0
        finally:
            end_tree(boot.pid)
            boot.wait()


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root: processes with numbers of their own")
def test_a_platform_start_ends_with_its_container(node: Node) -> None:
    """This holds however the first process dies. The next container on the machine has the same boot_id."""
    node.install()
    numbers = []
    for _ in range(2):
        with started(
            ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", *boot_process.boot_argv(node.home)]
        ):
            numbers.append(wait_for(lambda: boot_process.hello(node.home), "boot in its container")["platform_start"])
    assert numbers == [numbers[0], numbers[0] + 1]


def test_a_platform_start_ends_with_down_only(node: Node) -> None:
    """A killed boot continues the old start; after `down` a new one begins."""
    numbers = [node.start()["platform_start"]]
    node.kill_boot()
    numbers.append(node.start()["platform_start"])
    boot_process.stop_boot(node.home)
    numbers.append(node.start()["platform_start"])
    assert numbers == [numbers[0], numbers[0], numbers[0] + 1]
