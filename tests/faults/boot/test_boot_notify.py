"""Notifications from a run to boot, and the listening sockets that a run inherits. Uses real processes."""

import asyncio
import os
import socket
from pathlib import Path

import pytest

from headworks import errors
from headworks.host import boot_process
from headworks.host.boot_client import BootClient
from support.boot import PYTHON, TELL, Node
from support.waiting import wait_for


def test_all_sd_notify_messages_are_handled(node: Node) -> None:
    node.start()
    messages = [
        "READY=1\nSTATUS=half way\nFDSTORE=1\nUNKNOWN=7",
        "RELOADING=1\nMONOTONIC_USEC=1",
        "STATUS=all the way",
        "EXTEND_TIMEOUT_USEC=5000000",
        "garbage",
        "STOPPING=1",
    ]
    node.spawn("main/say#1", *PYTHON, "-c", TELL + f"for text in {messages}: tell(text)\ntime.sleep(1000)", notify=True)
    wait_for(lambda: "stopping" in node.events("main/say#1"), "all notes")
    events = node.events("main/say#1")
    assert set(events) == {"started", "ready", "status", "reloading", "extended", "stopping"}
    assert events["status"]["text"] == "all the way"
    assert events["extended"]["seconds"] == 5
    numbers = [event["seq"] for event in events.values()]
    assert numbers == sorted(numbers)


def test_a_daemon_reports_its_main_pid(node: Node) -> None:
    """With MAINPID, the run lasts as long as that process and gets its exit code."""
    node.start()
    script = (
        TELL
        + """
if os.fork() == 0:
    tell(f"MAINPID={os.getpid()}\\nREADY=1")
    while os.getppid() == int(sys.argv[1]): time.sleep(0.01)
    print("main", os.getpid(), flush=True)
    time.sleep(1000) if not sys.stdin.readline() else os._exit(11)
sys.stdin.readline()
"""
    )
    script = script.replace("int(sys.argv[1])", "parent").replace("if os.fork()", "parent = os.getpid()\nif os.fork()")
    node.spawn("main/fork#1", *PYTHON, "-c", script, notify=True, stdin="fifo")
    wait_for(lambda: "mainpid" in node.events("main/fork#1"), "the main process")
    with open(f"{node.home}/runtime/units/main/fork/0/stdio/stdin", "w") as stdin:
        stdin.write("go\n")
    pid = int(wait_for(lambda: node.output("main/fork#1").split(), "the change")[1])
    assert node.runs()["main/fork#1"]["pid"] == pid
    assert node.runs()["main/fork#1"]["state"] == "running"
    with open(f"{node.home}/runtime/units/main/fork/0/stdio/stdin", "w") as stdin:
        stdin.write("go\n")
    assert node.end("main/fork#1")["code"] == 11


def test_a_silent_run_misses_its_watchdog(node: Node) -> None:
    """Boot only reports the miss; the system process decides. A heartbeat restarts the timer."""
    node.start()
    speaks = (
        TELL + "assert os.environ['WATCHDOG_USEC'] == '200000'\nwhile True: sys.stdin.readline(); tell('WATCHDOG=1')"
    )

    async def misses() -> None:
        boot = await BootClient.connect(node.home)
        spoken = False
        async for event in boot.events():
            if event["event"] == "watchdog":
                if event["misses"] >= 3 and not spoken:
                    Path(node.home, "runtime/units/main/silent/0/stdio/stdin").write_text("speak\n")
                    spoken = True
                if event["misses"] == 1 and spoken:
                    break
        await boot.close()

    node.spawn("main/silent#1", *PYTHON, "-c", speaks, watchdog_s=0.2, notify=True, stdin="fifo")
    asyncio.run(asyncio.wait_for(misses(), 60))
    assert node.runs()["main/silent#1"]["state"] == "running"


def test_notify_sockets_work_with_a_long_home_path(node: Node) -> None:
    """A socket path may have 107 bytes, a home may be longer."""
    short, node.home = node.home, node.home + "/" + "long" * 25
    try:
        os.mkdir(node.home)
        node.start()
        node.spawn("main/say#1", *PYTHON, "-c", TELL + "tell('READY=1'); time.sleep(1000)", notify=True)
        wait_for(lambda: node.runs()["main/say#1"]["ready"], "readiness")
        node.kill_boot()
        node.start()
        assert node.runs()["main/say#1"]["ready"]
        boot_process.stop_boot(node.home)
    finally:
        node.home = short


def test_a_run_gets_the_held_sockets(node: Node) -> None:
    """LISTEN_FDS, LISTEN_PID and LISTEN_FDNAMES are right, and the port is open before, between and after runs."""
    node.start()
    web = node.ask("listen", name="main/web/http", address="tcp://127.0.0.1:0")["address"]
    path = node.ask("listen", name="main/web/local", address=f"unix://{node.home}/s")["address"]
    assert node.ask("listen", name="main/web/http", address="tcp://127.0.0.1:0")["address"] == web
    port = int(web.rpartition(":")[2])
    script = """
import os, socket
assert int(os.environ["LISTEN_PID"]) == os.getpid()
assert (os.environ["LISTEN_FDS"], os.environ["LISTEN_FDNAMES"]) == ("2", "http:local"), os.environ
for number in (3, 4):
    client, _ = socket.socket(fileno=number).accept()
    client.sendall(b"served")
"""
    with socket.create_connection(("127.0.0.1", port), timeout=60) as first, socket.socket(socket.AF_UNIX) as two:
        two.settimeout(60)
        two.connect(path.removeprefix("unix://"))
        node.spawn("main/web#1", *PYTHON, "-c", script, listeners=["main/web/http", "main/web/local"], ready_fd=5)
        assert (first.recv(10), two.recv(10)) == (b"served", b"served")
    assert node.end("main/web#1")["code"] == 0, node.output("main/web#1", "stderr")
    socket.create_connection(("127.0.0.1", port), timeout=60).close()
    node.ask("unlisten", name="main/web/http")
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", port), timeout=60)


def test_invalid_listeners_are_refused(node: Node) -> None:
    node.start()
    with socket.create_server(("127.0.0.1", 0)) as taken, pytest.raises(errors.Conflict, match="in use"):
        node.ask("listen", name="web", address=f"tcp://127.0.0.1:{taken.getsockname()[1]}")
    for address in ("udp://x", "tcp://127.0.0.1:http", "", "tcp://127.0.0.1:99999999"):
        with pytest.raises((errors.Refused, errors.Conflict), match="cannot listen"):
            node.ask("listen", name="web", address=address)
    with pytest.raises(errors.NotFound, match="unknown listener"):
        node.spawn("main/web#1", "sleep", "1000", listeners=["web"])
