"""SIGKILL of boot at every point of a start neither loses nor duplicates a child. Uses real processes."""

import fcntl
import os
import shutil
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from headworks import errors
from headworks.host import boot_client_blocking, boot_process
from support.boot import PYTHON, TELL, Node, a_node
from support.processes import alive, with_environment
from support.waiting import wait_for

WAIT = "echo main $$; while :; do sleep 0.1; done"


def mains(node: Node, run: str) -> list[int]:
    """Return the session leaders of this run, one for each start."""
    return [pid for pid in node.processes(run) if _leads(pid)]


def test_removing_the_home_shuts_the_platform_down(node: Node) -> None:
    """The old boot is unreachable, so the next boot must wait for it to avoid starting duplicates."""
    node.start()
    pid = node.spawn("main/web#1", "/bin/sh", "-c", WAIT)
    boot = node.hello()["pid"]
    shutil.rmtree(f"{node.home}/runtime")
    node.start()
    assert not alive(pid) and not alive(boot)
    assert node.hello()["pid"] != boot and node.runs() == {}


def test_moving_the_home_shuts_down_in_order_and_boot_starts_at_the_new_path(node: Node) -> None:
    """Any request finds boot at the new path. Runs stop as with `hw down`, and their exits are recorded there."""
    node.start()
    pid = node.spawn("main/web#1", "/bin/sh", "-c", "trap 'exit 7' TERM; echo main; while :; do sleep 0.1; done")
    node.says("main/web#1", "main")
    boot, start = node.hello()["pid"], node.hello()["platform_start"]
    with a_node() as there:
        os.rename(f"{node.home}/runtime", f"{there.home}/runtime")
        there.start()
        assert not alive(pid) and not alive(boot)
        assert there.end("main/web#1")["code"] == 7
        assert there.hello()["platform_start"] == start + 1
    assert not Path(node.home, "runtime").exists()


def test_processes_of_a_moved_home_can_be_stopped_from_the_old_path(node: Node) -> None:
    node.start()
    pid = node.spawn("main/web#1", "/bin/sh", "-c", WAIT)
    with a_node() as there:
        os.rename(f"{node.home}/runtime", f"{there.home}/runtime")
        assert boot_process.stop_boot(node.home)
        assert not alive(pid)
        assert not boot_process.stop_boot(node.home)


def test_a_boot_is_found_while_it_opens_and_closes_files(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """A descriptor may be closed between listing and inspection."""
    node.start()
    pid = node.spawn("main/web#1", "/bin/sh", "-c", WAIT)
    listed = Path.iterdir
    monkeypatch.setattr(Path, "iterdir", lambda folder: [folder / "1000000", *listed(folder)])
    with a_node() as there:
        os.rename(f"{node.home}/runtime", f"{there.home}/runtime")
        assert boot_process.stop_boot(node.home)
    assert not alive(pid)


def test_an_idle_boot_sees_that_its_home_was_moved(node: Node) -> None:
    node.start()
    pid = node.spawn("main/web#1", "/bin/sh", "-c", WAIT)
    with a_node() as there:
        os.rename(f"{node.home}/runtime", f"{there.home}/runtime")
        wait_for(lambda: not alive(pid), "the end of what ran", timeout_s=120)


def _leads(pid: int) -> bool:
    try:
        return alive(pid) and os.getsid(pid) == pid
    except ProcessLookupError:  # one of its short-lived children
        return False


@pytest.mark.parametrize("plain", [True, False], ids=["plain", "trampoline"])
@pytest.mark.parametrize("point", ["after_intent", "after_spawn", "after_record"])
def test_boot_recovers_from_a_crash_while_starting_a_run(node: Node, point: str, plain: bool) -> None:
    """The next boot either adopts the live run exactly once, or reports an unknown exit and starts nothing."""
    node.start(die_at=f"{point} main/web#1")
    with pytest.raises(errors.Unavailable):
        node.spawn("main/web#1", "/bin/sh", "-c", WAIT, **({} if plain else {"nice": 1}))
    wait_for(lambda: boot_process.hello(node.home) is None, "the death of boot")
    node.start()
    run = node.runs()["main/web#1"]
    if point == "after_intent":
        assert run["ended"]["known"] is False
        assert mains(node, "main/web#1") == []
    else:
        assert run["ended"] is None
        assert mains(node, "main/web#1") == [run["pid"]]
    again = node.ask("spawn", **node.spec("main/web#1", "/bin/sh", "-c", WAIT))
    assert (again["already"], again["pid"]) == (True, run["pid"])


@pytest.mark.parametrize("point", ["in_stop", "before_ended"])
def test_boot_recovers_from_a_crash_while_stopping_a_run(node: Node, point: str) -> None:
    """The client repeats the stop; the run ends once and leaves no process."""
    node.start(die_at=f"{point} main/web#1")
    node.spawn("main/web#1", "/bin/sh", "-c", WAIT)
    with suppress(errors.Unavailable):  # it may die before replying
        node.ask("stop", run="main/web#1")
    wait_for(lambda: boot_process.hello(node.home) is None, "the death of boot")
    node.start()
    node.ask("stop", run="main/web#1")
    assert node.end("main/web#1")["known"] is False
    assert mains(node, "main/web#1") == []


def test_boot_recovers_from_crashes_at_any_moment(node: Node) -> None:
    """One client retries 40 starts while another keeps killing boot. No start is lost or duplicated."""
    node.start()
    names = [f"main/any.{number}#1" for number in range(1, 41)]
    answered: dict[str, dict[str, Any]] = {}
    deaths: list[int] = []

    def ask_for_all() -> None:
        for number, name in enumerate(names):
            spec = node.spec(name, "/bin/sh", "-c", WAIT, **({"nice": 1} if number % 2 else {}))
            wait_for(lambda number=number: len(deaths) >= number // 8, "the next death")
            while name not in answered:
                with suppress(errors.Unavailable):
                    answered[name] = node.ask("spawn", **spec)

    with ThreadPoolExecutor(1) as pool:
        asking = pool.submit(ask_for_all)
        while not asking.done():
            seen = len(answered)
            with suppress(errors.Unavailable, ProcessLookupError):
                deaths.append(node.kill_boot())
            node.start()
            wait_for(lambda seen=seen: asking.done() or len(answered) >= min(seen + 3, len(names)), "more answers")
        asking.result()
    assert len(set(deaths)) >= 4
    node.start()
    runs = node.runs()
    assert set(runs) == set(names)
    for name, run in runs.items():
        if run["ended"]:
            assert run["ended"]["known"] is False and mains(node, name) == []
        else:
            assert mains(node, name) == [run["pid"]]


def test_children_survive_boot_and_are_adopted(node: Node) -> None:
    """PIDs are unchanged. An adopted run has no exit status, and its daemons die with it."""
    node.start()
    daemon = "(setsid sh -c \"trap '' TERM; echo daemon $$; while :; do sleep 0.1; done\" &)"
    pid = node.spawn("main/web#1", "/bin/sh", "-c", f"{daemon}; {WAIT}", stop={"grace_s": 0.2}, rerun_safe=True)
    node.says("main/web#1", f"main {pid}")
    hidden = int(
        wait_for(lambda: [line.split()[1] for line in node.output("main/web#1").splitlines() if "daemon" in line])[0]
    )
    node.kill_boot()
    assert alive(pid) and alive(hidden)
    system = with_environment("HEADWORKS_HOME", node.home)
    node.start()
    assert node.runs()["main/web#1"]["pid"] == pid
    assert Path(f"{node.home}/runtime/units/main/web/0/pid").read_text().split()[0] == str(pid)
    assert node.hello()["system"]["pid"] in [process.pid for process in system]
    node.ask("stop", run="main/web#1")
    ended = node.end("main/web#1")
    assert (ended["known"], ended["code"], ended["pid"]) == (False, None, pid)
    assert not alive(pid) and not alive(hidden)


def test_runs_that_exited_while_boot_was_down_are_detected(node: Node) -> None:
    system = node.start()["system"]["pid"]
    pid = node.spawn("main/web#1", "sleep", "1000")
    node.spawn("main/done#1", "/bin/sh", "-c", "exit 9")
    node.end("main/done#1")
    node.kill_boot()
    for each in (pid, system):
        os.kill(each, signal.SIGKILL)
    wait_for(lambda: not alive(pid) and not alive(system))
    node.start()
    assert wait_for(lambda: node.hello()["system"]["pid"]) != system
    assert len(list(Path(node.home, "runtime/boot/runs").glob("system*"))) == 1
    assert node.end("main/web#1")["known"] is False
    assert node.end("main/done#1")["code"] == 9  # the new boot has the old boot's state


def test_readiness_persists_and_can_be_reported_after_adoption(node: Node) -> None:
    node.start()
    tell = TELL + "sys.stdin.readline(); tell('READY=1'); time.sleep(1000)"
    node.spawn("main/late#1", *PYTHON, "-c", tell, notify=True, stdin="fifo")
    node.spawn("main/line#1", "/bin/sh", "-c", "read go; echo >&5; " + WAIT, ready_fd=5, stdin="fifo")
    node.spawn("main/soon#1", "/bin/sh", "-c", "echo >&5; " + WAIT, ready_fd=5)
    wait_for(lambda: node.runs()["main/soon#1"]["ready"])
    node.kill_boot()
    node.start()
    assert {name: run["ready"] for name, run in node.runs().items()} == {
        "main/soon#1": True,
        "main/late#1": False,
        "main/line#1": False,
    }
    for unit in ("late", "line"):
        Path(f"{node.home}/runtime/units/main/{unit}/0/stdio/stdin").write_text("go\n")
        wait_for(lambda unit=unit: node.runs()[f"main/{unit}#1"]["ready"], f"the readiness of {unit}")


def test_listening_sockets_survive_a_boot_restart(node: Node) -> None:
    """A new boot recovers them from its adopted children, or from the duplicates in the system process."""
    node.start()
    address = node.ask("listen", name="web", address="tcp://127.0.0.1:0")["address"]
    spare = node.ask("listen", name="spare", address=f"unix://{node.home}/spare")["address"]
    kept = boot_client_blocking.take_listener(node.home, "spare")
    node.spawn("main/web#1", "sleep", "1000", listeners=["web"])
    node.kill_boot()
    node.start()
    assert boot_client_blocking.return_listener(node.home, "spare", kept) == spare
    kept.close()
    assert node.ask("list")["listeners"] == {"web": address, "spare": spare}
    with socket.create_connection(("127.0.0.1", int(address.rpartition(":")[2])), timeout=60):
        pass  # the port never closed
    other = node.spawn("main/other#1", "sleep", "1000")
    wait_for(lambda: Path(f"/proc/{other}/comm").read_text() == "sleep\n", "the program")
    open_files = [os.readlink(file) for file in Path(f"/proc/{other}/fd").iterdir()]
    assert not [target for target in open_files if "socket" in target], (
        "a unit gets the sockets that it names, and no others"
    )
    boot_process.stop_boot(node.home)
    assert not Path(node.home, "spare").exists()


def test_a_run_without_a_record_is_found_by_its_marks(node: Node) -> None:
    """The record may be missing because the disk was full at the start."""
    node.start()
    pid = node.spawn("main/web#1", "sleep", "1000")
    node.kill_boot()
    for record in Path(node.home, "runtime/boot/runs").iterdir():
        record.unlink()
    node.start()
    assert node.runs()["main/web#1"]["pid"] == pid


def test_pids_are_not_trusted_after_a_reboot(node: Node) -> None:
    """A process with the same PID and start time under another boot_id is unrelated, and is left alone."""
    node.start()
    pid = node.spawn("main/web#1", "/usr/bin/env", "-i", "sleep", "1000")
    node.kill_boot()
    folder = Path(node.home, "runtime/boot/runs")
    for record in folder.iterdir():
        text = record.read_text()
        identity = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
        record.write_text(text.replace(identity, "00000000-0000-0000-0000-000000000000"))
    node.start()
    ended = node.end("main/web#1")
    assert (ended["known"], ended["pid"]) == (False, 0)
    assert alive(pid)
    os.kill(pid, signal.SIGKILL)


def test_a_lock_held_by_a_dying_boot_is_waited_for(node: Node) -> None:
    """The kernel may keep the lock of a killed process for a moment; that is not another boot."""
    node.install()
    folder = Path(node.home, "runtime/boot")
    with open(folder / "lock", "a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        pid = boot_process._launch(node.home)
        wait_for(
            lambda: f"{folder}/lock" in [os.readlink(fd) for fd in Path(f"/proc/{pid}/fd").iterdir()], "the second boot"
        )
        assert boot_process.hello(node.home) is None
    assert wait_for(lambda: boot_process.hello(node.home), "the second boot")["pid"] == pid
