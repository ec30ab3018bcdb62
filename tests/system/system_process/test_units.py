"""Units of every kind on a real platform: readiness checks, health checks, tasks, and failed starts."""

import json
import os
import signal
import socket
import sys
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from headworks.config.reading.variables import escape
from headworks.host.boot_client_blocking import send_request
from headworks.model.scheduling.triggers import After, Every, OnStart
from headworks.model.specs import Probe, Ready, Restart, Stop, UnitSpec
from support.platform import Platform, running, service, task
from support.ports import free_port
from support.processes import alive
from support.waiting import wait_for

NOTIFY = """
import os, socket, time
ear = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
ear.connect(os.environ["NOTIFY_SOCKET"])
ear.send(b"STATUS=warming up")
ear.send(b"READY=1")
time.sleep(1000)
"""
SERVER = """
import http.server, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(204)
        self.end_headers()
    def log_message(self, *_): pass
http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running() as platform:
        yield platform


def test_each_readiness_check_works(platform: Platform) -> None:
    marks = platform.home
    pages, port = free_port(), free_port()
    late = f"import time, pathlib; time.sleep(0.5); pathlib.Path('{marks}/up').touch(); time.sleep(1000)"
    platform.apply(
        service("spawned", ["sleep", "1000"], ready=Ready(kind="spawned")),
        service("alive", ["sleep", "1000"], ready=Ready(kind="alive", alive_s=0.2)),
        service("notify", [sys.executable, "-c", NOTIFY], ready=Ready(kind="notify")),
        service("fd", ["/bin/sh", "-c", "echo >&5; exec sleep 1000"], ready=Ready(kind="fd", fd=5)),
        service("log", ["/bin/sh", "-c", "echo up now; exec sleep 1000"], ready=Ready(kind="log", pattern="up n.w")),
        service(
            "exec",
            [sys.executable, "-c", late],
            ready=Ready("exec", probe=Probe("exec", ("test", "-e", f"{marks}/up"))),
        ),
        service(
            "http",
            [sys.executable, "-c", SERVER, str(pages)],
            ready=Ready("http", probe=Probe("http", f"http://127.0.0.1:{pages}/x", status=204)),
        ),
        service("tcp", [sys.executable, "-c", SERVER, str(port)], ready=Ready("tcp", probe=Probe("tcp", str(port)))),
        service(
            "deaf",
            ["sleep", "1000"],
            ready=Ready("http", within_s=1, probe=Probe("http", "http://127.0.0.1:1/")),
            restart=Restart("never"),
        ),
    )
    ways = ("alive", "notify", "fd", "log", "exec", "http", "tcp")
    assert {name: platform.until_found(name, "ready")["reason"] for name in ways} == {
        "alive": "stayed up for 0.2 s",
        "notify": "readiness notification received",
        "fd": "readiness notification received",
        "log": "log output matched 'up n.w'",
        "exec": "exec check passed (exited with status 0)",
        "http": "http check passed (HTTP 204)",
        "tcp": "tcp check passed (connected)",
    }
    assert "readiness check (http) timed out after 1 s" in platform.until_found("deaf", "failed")["reason"]


def test_a_unit_that_fails_its_health_probe_is_degraded_then_replaced(platform: Platform) -> None:
    well = platform.home / "healthy"
    well.touch()
    probe = Probe("exec", ("test", "-e", str(well)), every_s=0.2, failures=3)
    platform.apply(service("ill", ["sleep", "1000"], ready=Ready(kind="spawned"), health=probe))
    first = platform.until_found("ill", "ready")
    well.unlink()
    wait_for(lambda: platform.instance("ill")["run"] not in (first["run"], None), "a new run")
    well.touch()
    wait_for(lambda: platform.instance("ill")["ready"], "the new run to be well")
    kinds = [event["kind"] for event in platform.get("/v1/events?about=main/ill")["events"]]
    assert "RunDegraded" in kinds and "RunStopping" in kinds
    assert not alive(first["pid"])


def test_tasks_run_on_request_on_schedule_and_after_other_tasks(platform: Platform) -> None:
    out = platform.home / "out"
    platform.apply(
        task("often", ["/bin/sh", "-c", f"echo often >> {out}"], triggers=(Every(1.0),)),
        task("then", ["/bin/sh", "-c", f"echo then >> {out}"], triggers=(After({"main/asked": "succeeded"}),)),
        task("asked", ["/bin/sh", "-c", f"echo asked >> {out}; exit $CODE"], env={"CODE": "0"}),
        task("bad", ["/bin/sh", "-c", "echo no luck >&2; exit 3"]),
    )
    assert platform.ask("run", "asked")["status"] == "done"
    wait_for(lambda: {"often", "then", "asked"} <= set(out.read_text().split()), "all three")
    request = platform.ask("run", "bad")
    assert (request["status"], request["result"]) == ("failed", "main/bad#1: exited with status 3")
    wait_for(lambda: platform.get("/v1/units/bad")["stderr"] == ["no luck"], "its last words")
    assert platform.get("/v1/next?name=often&count=3")["firings"][2]["unit"] == "main/often"
    both_ends = platform.get("/v1/next?name=often&since=2000000000&until=2000000002")["firings"]
    assert [firing["at"] - 2e9 for firing in both_ends] == [0, 1, 2]


@pytest.mark.parametrize(
    ("more", "said"),
    [
        ({"command": ["no-such-program"]}, "program `no-such-program` not found"),
        ({"command": ["./missing.sh"]}, "program `./missing.sh` not found"),
        ({"directory": "/no/such/folder"}, "directory /no/such/folder does not exist"),
        ({"user": "nobody-of-that-name"}, "user `nobody-of-that-name` does not exist"),
        ({"env": {"KEY": "${secret:missing}"}}, "missing"),
        ({"listen": {"http": "tcp://127.0.0.1:99999"}}, "127.0.0.1:99999"),
    ],
)
def test_a_failed_start_is_explained_and_not_retried_in_a_hot_loop(
    platform: Platform, more: dict[str, object], said: str
) -> None:
    platform.apply(service("broken", more.pop("command", ["sleep", "1000"]), **more))  # type: ignore[arg-type]
    broken = platform.until_found("broken", "retrying")
    assert said in broken["reason"]
    assert broken["pid"] is None and broken["run"] is None
    why = wait_for(
        lambda: (explanation := platform.get("/v1/why/broken"))["found"] == "retrying" and explanation,
        "the next failure",
    )
    assert said in why["because"][0] and why["try"] == "hw start main/broken"
    platform.apply()
    wait_for(lambda: not platform.get("/v1/units")["units"], "nothing to be left")


def test_dependencies_start_first_and_stop_last(platform: Platform) -> None:
    """Checks the start order; test_shutdown_follows_rank_order covers the stop order."""
    diary = platform.home / "order"

    def writes(end: str) -> list[str]:
        return ["/bin/sh", "-c", f'echo "$HEADWORKS_UNIT" >> {diary}; {end}']

    spawned = Ready(kind="spawned")
    platform.apply(
        service("last", writes("exec sleep 1000"), ready=spawned, depends_on={"main/mends": "completed"}),
        task("mends", writes("exit 3"), depends_on={"main/tries": "failed"}, triggers=(OnStart(),)),
        task("tries", writes("exit 4"), depends_on={"main/first": "ready"}, triggers=(OnStart(),)),
        service("first", writes("echo up; exec sleep 1000"), ready=Ready("log", pattern="up")),
    )
    platform.until_found("last", "ready")
    wait_for(lambda: len(diary.read_text().split()) == 4, "the last one's entry")
    assert diary.read_text().split() == ["first", "tries", "mends", "last"]
    ranks = {run["run"].partition("#")[0]: run["rank"] for run in send_request(platform.home, "list")["runs"]}
    assert ranks["main/first"] < ranks["main/last"]


def test_cpu_affinity_is_applied(platform: Platform) -> None:
    cpu = max(os.sched_getaffinity(0))
    platform.apply(service("pinned", ["sleep", "1000"], cpus=(cpu,), ready=Ready(kind="spawned")))
    pid = platform.until_found("pinned", "ready")["pid"]
    assert wait_for(lambda: os.sched_getaffinity(pid) == {cpu}, "what `taskset -p` shows")


def _memory_group() -> Path | None:
    """Return a cgroup in which memory can be limited, or None if that is not permitted."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, kinds, path = line.split(":", 2)
        if "memory" in kinds.split(","):
            return Path(f"/sys/fs/cgroup/memory{path}/headworks-test-{os.getpid()}")
    return None


def test_an_oom_kill_is_reported(platform: Platform) -> None:
    group = _memory_group()
    try:
        assert group is not None
        group.mkdir()
    except AssertionError, OSError:
        pytest.skip("needs a memory cgroup (version 1) that may be divided")
    try:
        (group / "memory.limit_in_bytes").write_text("60M")
        eats = f"open('{group}/cgroup.procs', 'w').write('0'); x = b'x' * 300_000_000"
        platform.apply(task("hog", [sys.executable, "-c", eats]))
        assert platform.ask("run", "hog")["result"] == "main/hog#1: killed by SIGKILL (out of memory)"
        assert platform.instance("hog")["exit"]["oom"] is True
    finally:
        group.rmdir()


def test_a_listener_outlives_the_service_and_boot(platform: Platform) -> None:
    """After kill -9 of boot, and then of the service, the next run is handed the same socket."""
    code = (
        "import os, socket\n"
        "assert os.environ['LISTEN_PID'] == str(os.getpid()), os.environ\n"
        "held = socket.socket(fileno=3)\n"
        "print('port', held.getsockname()[1], flush=True)\n"
        "while True:\n"
        "    connection, _ = held.accept()\n"
        "    connection.sendall(str(os.getpid()).encode()); connection.close()\n"
    )
    listen = {"web": "tcp://127.0.0.1:0"}
    platform.apply(service("held", [sys.executable, "-c", code], listen=listen, ready=Ready("log", pattern="port")))
    first = platform.until_found("held", "ready")
    port = int(platform.get("/v1/logs?name=held&tail=1")["lines"][0]["text"].split()[1])

    os.kill(platform.boot_pid(), signal.SIGKILL)
    from headworks.host.boot_process import start_boot

    start_boot(platform.home)
    wait_for(lambda: platform.get("/v1/platform")["boot"]["ok"], "boot to be back")
    assert platform.instance("held")["pid"] == first["pid"]
    os.kill(first["pid"], signal.SIGKILL)
    second = platform.until_other_run("held", than=first["run"])
    again = int(platform.get("/v1/logs?name=held&tail=1")["lines"][0]["text"].split()[1])
    assert (again, alive(second["pid"])) == (port, True)

    platform.ask("stop", "held")  # now only boot and system have the socket
    os.kill(platform.boot_pid(), signal.SIGKILL)
    start_boot(platform.home)
    wait_for(lambda: platform.get("/v1/platform")["boot"]["ok"], "boot to be back")
    platform.ask("start", "held")
    platform.until_other_run("held", than=second["run"])
    assert int(platform.get("/v1/logs?name=held&tail=1")["lines"][0]["text"].split()[1]) == port


def test_a_port_is_closed_when_no_unit_declares_it(platform: Platform) -> None:
    """Otherwise clients would wait forever, and no other unit could use the port."""
    port = free_port()
    sleeps, listen = ["sleep", "1000"], {"web": f"tcp://127.0.0.1:{port}"}

    def is_open() -> bool:
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", port)) == 0

    for name in ("old", "new"):
        platform.apply(service(name, sleeps, listen=listen))
        platform.until_found(name, "ready")
    platform.apply(service("new", sleeps))
    wait_for(lambda: not is_open(), "the port that is not named any more")
    platform.apply(service("new", sleeps, listen=listen))
    wait_for(is_open)
    platform.ask("stop", "new")
    assert is_open()
    platform.apply()
    wait_for(lambda: not is_open(), "the port of a stopped unit that was removed")


def test_a_unit_is_not_ready_when_another_process_responds(platform: Platform) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        ready = Ready("tcp", probe=Probe("tcp", str(port)), within_s=6.0)
        platform.apply(service("web", ["sleep", "1000"], ready=ready, restart=Restart("never")))
        reason = platform.until_found("web", "failed")["reason"]
    assert f"process {os.getpid()} (" in reason and f"port {port} belongs to" in reason


def test_a_stop_kills_processes_that_ignore_the_signal(platform: Platform) -> None:
    stubborn = "trap '' TERM; (trap '' TERM; echo up; sleep 1000) & sleep 1000"
    ready = Ready("log", pattern="up")
    platform.apply(service("stubborn", ["/bin/sh", "-c", stubborn], stop=Stop(grace_s=0.3), ready=ready))
    pid = platform.until_found("stubborn", "ready")["pid"]
    assert platform.ask("stop", "stubborn")["status"] == "done"
    assert not alive(pid)
    kinds = [event["kind"] for event in platform.get("/v1/events?about=main/stubborn")["events"]]
    assert "StopEscalated" in kinds


def test_output_files_are_at_the_expected_paths(platform: Platform) -> None:
    platform.apply(service("talker", ["/bin/sh", "-c", "echo hello; exec sleep 1000"], instances=2))
    platform.until_found("talker.2", "ready")
    wait_for(lambda: len(platform.get("/v1/logs?name=talker")["lines"]) == 2, "both lines")
    assert Path(platform.home, "runtime/units/main/talker/2/pid").exists()


def test_a_run_gets_its_arguments_environment_and_a_writable_stdin(platform: Platform) -> None:
    code = "import json, os, sys; print(json.dumps([sys.argv[1:], dict(os.environ), os.getcwd(), input()]))"
    awkward = ["two words", "", "a'b\"c", "$HOME", "ä\n"]
    platform.apply(
        task(
            "echo",
            [sys.executable, "-c", code, *[escape(word) for word in awkward]],
            stdin="fifo",
            env={"MINE": "1"},
        ),
        UnitSpec("other", "echo", "task", ("true",), "/"),
    )
    status, request = platform.call("POST", "/v1/requests", {"verb": "run", "targets": ["main/echo"]})
    assert status == 202
    wait_for(lambda: platform.instance("main/echo")["pid"], "the task to run")
    (platform.home / "runtime/units/main/echo/0/stdio/stdin").write_text("hello\n")
    assert platform.get(f"/v1/requests/{request['id']}?wait=60")["requests"][0]["status"] == "done"
    line = wait_for(lambda: platform.get("/v1/logs?name=main/echo")["lines"], "its output")[0]["text"]
    argv, env, folder, parsed = json.loads(line)
    assert (argv, folder, parsed) == (awkward, "/", "hello")
    assert env.keys() >= {
        "PATH",
        "HOME",
        "USER",
        "LANG",
        "TZ",
        "MINE",
        "HEADWORKS_RUN",
        "HEADWORKS_TOKEN",
        "HEADWORKS_SOCKET",
    }
    assert not {name for name in env if name.startswith("PYTEST")}, "the caller's shell got in"
    for name, app in (("echo", "main"), ("other/echo", "other")):  # Both apps have one
        assert [unit["app"] for unit in platform.get(f"/v1/units?name={name}")["units"]] == [app]
    assert platform.call("GET", "/v1/units?name=ech")[1]["code"] == "ambiguous"


def test_resource_usage_equals_proc(platform: Platform) -> None:
    platform.apply(
        service("heavy", [sys.executable, "-c", "data = bytes(range(256)) * 200_000; input()"], stdin="fifo")
    )
    heavy = platform.until_found("heavy", "ready")

    def equal() -> bool:
        shown = platform.instance("heavy")["rss_bytes"]
        real = psutil.Process(heavy["pid"]).memory_info().rss
        return bool(real > 50_000_000 and shown and abs(shown - real) < 0.02 * real)

    wait_for(equal, "the same number as in /proc")
