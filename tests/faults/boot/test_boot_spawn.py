"""The environment in which boot starts a program, and how its exit is reported. Uses real processes."""

import asyncio
import os
import resource
import signal
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from headworks import errors
from headworks.host.boot_client import BootClient
from support.boot import Node
from support.waiting import wait_for

OPEN_FILES = 200


def test_exit_codes_and_signals_are_reported(node: Node) -> None:
    node.start()
    node.spawn("main/code#1", "/bin/sh", "-c", "exit 7")
    node.spawn("main/signal#1", "/bin/sh", "-c", "kill -USR1 $$")
    ended = node.end("main/code#1")
    assert (ended["code"], ended["signal"], ended["known"], ended["error"]) == (7, None, True, "")
    ended = node.end("main/signal#1")
    assert (ended["code"], ended["signal"], ended["known"]) == (None, signal.SIGUSR1, True)


def test_the_same_run_starts_once(node: Node) -> None:
    node.start()
    first = node.ask("spawn", **node.spec("main/web#1", "sleep", "1000"))
    second = node.ask("spawn", **node.spec("main/web#1", "sleep", "1000"))
    assert (first["already"], second["already"]) == (False, True)
    assert first["pid"] == second["pid"]
    node.ask("stop", run="main/web#1")
    ended = node.end("main/web#1")
    assert node.ask("spawn", **node.spec("main/web#1", "sleep", "1000"))["ended"]["ended_at"] == ended["ended_at"]
    node.ask("forget", runs=["main/web#1"])
    assert node.runs() == {}


@pytest.mark.parametrize("trampoline", [{}, {"nice": 1}], ids=["plain", "trampoline"])
def test_the_environment_is_exactly_the_given_one(node: Node, trampoline: dict[str, int]) -> None:
    """Nothing is inherited from boot, or added or dropped by a shell."""
    node.start()
    given = {"A": "1", "with.dot": "x y", "PWD": "/not/here", "EMPTY": "", "QUOTES": "'\"$(id)\n"}
    node.spawn("main/env#1", "/usr/bin/env", "-0", env=given, cwd="/usr", **trampoline)
    assert node.end("main/env#1")["code"] == 0
    variables = dict(line.split("=", 1) for line in node.output("main/env#1").split("\0") if line)
    own = {"HEADWORKS_RUN": "main/env#1", "HEADWORKS_HOME": node.home, "PATH": os.environ["PATH"]}
    assert variables == {**given, **own}


def test_the_trampoline_applies_process_settings(node: Node) -> None:
    node.start()
    script = "pwd; umask; nice; ulimit -Sn; ulimit -Hn; grep Cpus_allowed_list /proc/self/status; ls /proc/self/fd"
    cpu = min(os.sched_getaffinity(0))
    fields = {"cwd": "/usr", "umask": 0o027, "nice": 5, "limits": {"nofile": [100, 200]}, "cpus": [cpu]}
    node.spawn("main/set#1", "/bin/bash", "-c", script, **fields)
    assert node.end("main/set#1")["code"] == 0
    lines = node.output("main/set#1").split()
    assert lines[:5] == ["/usr", "0027", "5", "100", "200"]
    assert lines[6] == str(cpu)
    assert set(lines[7:]) == {"0", "1", "2", "3", "63"}  # 3 is the directory that ls reads, 63 the run's lock


def test_a_plain_child_gets_the_old_limit_and_no_descriptor_of_boot(node: Node) -> None:
    node.start()
    node.spawn(
        "main/plain#1", "/bin/sh", "-c", "ulimit -Sn; ls /proc/self/fd; grep -E 'SigIgn|SigBlk' /proc/self/status"
    )
    assert node.end("main/plain#1")["code"] == 0
    lines = node.output("main/plain#1").split()
    assert int(lines[0]) == resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    assert lines[1:6] == ["0", "1", "2", "3", "63"]
    for mask in (lines[7], lines[9]):  # no signal is blocked or ignored, except those reserved by libc
        assert int(mask, 16) & ~(0b11 << 31) == 0


@pytest.mark.alone  # a long-lived worker may already hold more descriptors than this limit
def test_the_soft_open_file_limit_does_not_cap_the_number_of_runs(node: Node) -> None:
    """Boot needs several descriptors per run, while programs inherit boot's original low limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, hard))
    try:
        node.start()
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    specs = [node.spec(f"main/web-{number}#1", "sleep", "1000") for number in range(OPEN_FILES // 3)]
    results = node.ask("spawn_many", specs=specs)["results"]
    assert [result for result in results if not result["ok"]] == []
    assert resource.prlimit(results[-1]["pid"], resource.RLIMIT_NOFILE) == (OPEN_FILES, hard)


def test_a_program_that_is_missing_is_refused_with_a_hint(node: Node) -> None:
    node.start()
    with pytest.raises(errors.Refused, match="no-such-program: program not found in PATH"):
        node.spawn("main/missing#1", "no-such-program")
    with pytest.raises(errors.Refused, match="/etc/passwd: Permission denied") as refusal:
        node.spawn("main/missing#1", "/etc/passwd")
    assert "chmod" in refusal.value.hint
    with pytest.raises(errors.Refused, match="/no/such/folder: No such"):
        node.spawn("main/missing#1", "sleep", "1", cwd="/no/such/folder")
    assert node.runs() == {}


def test_a_failed_start_is_distinguished_from_exit_code_127(node: Node) -> None:
    node.start()
    node.spawn("main/own#1", "/bin/sh", "-c", "exit 127", nice=1)
    node.spawn("main/none#1", "no-such-program", nice=1)
    own, none = node.end("main/own#1"), node.end("main/none#1")
    assert (own["code"], own["error"]) == (127, "")
    assert "exec failed" in none["error"]


def test_stdin_is_a_fifo_that_outlives_its_writers(node: Node) -> None:
    """Stdin is writable, and stderr is separate."""
    node.start()
    node.spawn("main/cat#1", "/bin/sh", "-c", "cat; echo over", stdin="fifo")
    for word in ("one", "two"):
        with open(f"{node.home}/runtime/units/main/cat/0/stdio/stdin", "w") as stdin:
            stdin.write(word + "\n")
        node.says("main/cat#1", word)
    assert "over" not in node.output("main/cat#1")
    assert node.output("main/cat#1", "stderr") == ""


def test_writers_to_stdin_outlive_the_run(node: Node) -> None:
    """Writers get no SIGPIPE between runs, even under a new boot; the next run reads their data."""
    node.start()
    node.spawn("main/cat#1", "cat", stdin="fifo")
    node.kill_boot()
    node.start()
    with open(f"{node.home}/runtime/units/main/cat/0/stdio/stdin", "w", buffering=1) as stdin:
        stdin.write("one\n")
        node.says("main/cat#1", "one")
        node.ask("stop", run="main/cat#1")
        node.end("main/cat#1")
        stdin.write("two\n")
        node.spawn("main/cat#2", "cat", stdin="fifo")
        stdin.write("three\n")
        node.says("main/cat#2", "three")
    assert node.output("main/cat#2").split() == ["one", "two", "three"]


@pytest.mark.skipif(os.getuid() != 0, reason="needs root: becoming another user")
def test_a_run_starts_as_another_user(node: Node) -> None:
    node.start()
    os.chmod(node.home, 0o755)
    script = "id -un; id -G; [ -w $NOTIFY_SOCKET ] || exit 4; read go; exit 3"
    node.spawn("main/nobody#1", "/bin/sh", "-c", script, user="nobody", cwd="/", notify=True, stdin="fifo")
    Path(f"{node.home}/runtime/units/main/nobody/0/stdio/stdin").write_text("go\n")
    assert node.end("main/nobody#1")["code"] == 3
    groups = subprocess.run(["id", "-G", "nobody"], capture_output=True, text=True, check=True).stdout
    assert node.output("main/nobody#1") == "nobody\n" + groups
    with pytest.raises(errors.Refused, match="no-such-user"):
        node.spawn("main/nobody#2", "id", user="no-such-user")


def test_one_frame_can_start_many_runs(node: Node) -> None:
    node.start()
    specs = [node.spec(f"main/many.{number}#1", "sleep", "1000") for number in range(1, 41)]
    specs[7]["argv"] = ["no-such-program"]
    results = node.ask("spawn_many", specs=specs)["results"]
    assert [result["ok"] for result in results] == [number != 7 for number in range(40)]
    assert len({result["pid"] for result in results if result["ok"]}) == 39
    wait_for(lambda: len(node.runs()) == 39, "the list")


def test_the_asyncio_client_passes_non_utf8_arguments(node: Node) -> None:
    node.start()
    command = ("/bin/sh", "-c", 'printf "%s" "$1" | od -An -tx1; exit 3', "sh", os.fsdecode(b"caf\xe9"))
    specs = [node.spec(f"main/{name}#1", *command) for name in ("one", "other")]

    async def ends() -> list[dict[str, Any]]:
        boot = await BootClient.connect(node.home)
        try:
            results = await boot.spawn_many(specs)
            assert not [result for result in results if isinstance(result, errors.Error)]
            events = boot.events()
            return [event async for event in _first(events, "ended", len(specs))]
        finally:
            await boot.close()

    assert [event["code"] for event in asyncio.run(ends())] == [3, 3]
    node.says("main/other#1", " 63 61 66 e9")


async def _first(events: AsyncIterator[dict[str, Any]], kind: str, count: int) -> AsyncIterator[dict[str, Any]]:
    async for event in events:
        if event["event"] == kind:
            yield event
            count -= 1
            if not count:
                return
