"""Concurrent installation and startup of boot, the system process's client, and a full disk, with real processes."""

import asyncio
import os
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from headworks import errors
from headworks.host import boot_process
from headworks.host.boot_client import BootClient
from support.boot import SLEEPER, Node, a_node
from support.disks import mounted
from support.processes import alive
from support.waiting import TIMEOUT_S, wait_for


def test_concurrent_starts_create_one_boot_process(node: Node) -> None:
    node.install()
    with ThreadPoolExecutor(8) as pool:
        replies = list(pool.map(lambda _: boot_process.start_boot(node.home), range(8)))
    assert len({reply["pid"] for reply in replies}) == 1
    assert boot_process.stop_boot(node.home)
    assert boot_process.hello(node.home) is None
    log = Path(node.home, "runtime/boot/log").read_text()
    assert log.count("started for") == 1  # no second boot stayed


def test_a_start_during_a_shutdown_waits_for_its_end(node: Node) -> None:
    first = node.start()["pid"]
    script = "trap 'read go; exit 0' TERM; echo up; while :; do sleep 0.05; done"
    node.spawn("main/slow#1", "/bin/sh", "-c", script, stdin="fifo", stop={"grace_s": 1000})
    node.says("main/slow#1", "up")
    node.ask("shutdown")
    with ThreadPoolExecutor(1) as pool:
        started = pool.submit(boot_process.start_boot, node.home)
        wait_for(lambda: len(boots_of(node)) == 2, "the second boot")
        assert node.hello()["closing"]
        Path(f"{node.home}/runtime/units/main/slow/0/stdio/stdin").write_text("go\n")
        reply = started.result(60)
    assert (reply["closing"], reply["pid"] == first) == (False, False)
    assert reply["platform_start"] == 2


def test_a_second_boot_reports_that_boot_is_already_running(node: Node) -> None:
    pid = node.start()["pid"]
    done = subprocess.run(
        boot_process.boot_argv(node.home), capture_output=True, text=True, timeout=TIMEOUT_S, check=False
    )
    assert done.returncode == 0
    assert f"boot process {pid} is already running for {node.home}; stop it first with `hw down`" in done.stderr


def boots_of(node: Node) -> list[str]:
    """Return the live boot processes of this home."""
    tail = f"hwboot\0{node.home}\0".encode()
    results = []
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (folder / "cmdline").read_bytes().endswith(tail) and alive(int(folder.name)):
                results.append(folder.name)
    return results


def test_installation_is_concurrency_safe_and_idempotent(node: Node) -> None:
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda _: boot_process.install_boot(node.home, SLEEPER, {}), range(8)))
    modules = Path(node.home, "runtime/boot/modules")
    assert (modules / "hwboot" / "__main__.py").is_file()
    before = os.readlink(modules / "hwboot")
    boot_process.install_boot(node.home, SLEEPER, {})
    assert os.readlink(modules / "hwboot") == before


def test_a_partly_deleted_installation_is_repaired(node: Node) -> None:
    """A first start with `ulimit -n 8` can fail in the middle of its cleanup."""
    node.install()
    modules = Path(node.home, "runtime/boot/modules")
    for name in ("__main__.py", "loop.py"):
        (modules / "hwboot" / name).unlink()
    node.install()
    assert boot_process.start_boot(node.home)["pid"]
    assert [each.name for each in modules.iterdir() if each.name.startswith(".")] == []


def test_installation_tolerates_a_concurrent_rename(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """An entry may be renamed between listing and inspection."""
    listed = Path.iterdir
    monkeypatch.setattr(Path, "iterdir", lambda folder: [folder / ".hwboot.of-another", *listed(folder)])
    boot_process.install_boot(node.home, SLEEPER, {})
    assert Path(node.home, "runtime/boot/modules/hwboot/__main__.py").is_file()


def test_boot_is_small_and_needs_nothing_of_the_environment(node: Node) -> None:
    """≤ 15 MB; started by the base interpreter, from its own copy, in a session of its own."""
    pid = node.start()["pid"]
    argv = Path(f"/proc/{pid}/cmdline").read_text().split("\0")
    assert argv[1:5] == ["-I", "-S", "-X", "utf8"]
    assert "venv" not in argv[0]
    assert os.getsid(pid) != os.getsid(0)
    memory = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    pss_kb = next(int(line.split()[1]) for line in memory if line.startswith("Pss:"))
    assert pss_kb <= 15_000
    maps = Path(f"/proc/{pid}/maps").read_text()
    assert "site-packages" not in maps


def test_a_failed_boot_start_is_reported(node: Node) -> None:
    with pytest.raises(errors.NotFound, match="cannot start the boot process"):
        boot_process.start_boot(node.home)
    node.install()
    (Path(node.home, "runtime/boot/modules/hwboot/requests.py").resolve()).write_text(
        "raise SystemExit('broken on purpose')"
    )
    with pytest.raises(errors.Unavailable, match="broken on purpose") as trouble:
        boot_process.start_boot(node.home)
    assert "broken on purpose" in trouble.value.detail["log"]


def test_the_async_boot_client_handles_concurrency_errors_and_long_replies(node: Node) -> None:
    node.start()

    async def talk() -> None:
        boot = await BootClient.connect(node.home)
        replies = await asyncio.gather(*(boot.call("hello") for _ in range(50)))
        assert len({reply["pid"] for reply in replies}) == 1
        with pytest.raises(errors.NotFound):
            await boot.call("stop", run="main/nobody#1")
        padding = {"PAD": "x" * 100_000}
        specs = [node.spec(f"main/many.{number}#1", "/bin/true", env=padding) for number in range(1, 13)]
        specs.append(node.spec("main/bad#1", "no-such-program"))
        results = await boot.spawn_many(specs)
        assert [isinstance(result, errors.Refused) for result in results] == [False] * 12 + [True]
        with pytest.raises(errors.Refused, match="in one frame"):
            await boot.call("spawn_many", specs=specs)
        ended = set()
        async for event in boot.events():
            if event["event"] == "ended":
                ended.add(event["run"])
            if len(ended) == 12:
                break
        node.kill_boot()
        with pytest.raises(errors.Unavailable):
            await boot.call("hello")
        with pytest.raises(errors.Unavailable):
            await anext(boot.events())
        await boot.close()
        with pytest.raises(errors.Unavailable):
            await BootClient.connect(node.home)

    asyncio.run(asyncio.wait_for(talk(), 120))


@pytest.fixture
def small_disk() -> Iterator[Node]:
    """A home on a file system of its own, which is easy to fill."""
    with a_node() as node, mounted(Path(node.home), "size=2m"):
        try:
            yield node
        finally:
            boot_process.stop_boot(node.home)


def test_a_full_disk_ends_no_process(small_disk: Node) -> None:
    """Boot continues, keeps its runs and their exit codes, and starts others again when there is room."""
    node = small_disk
    pid = node.start()["pid"]
    node.spawn("main/old#1", "/bin/sh", "-c", "read go; exit 12", stdin="fifo")
    filler = Path(node.home, "filler")
    with filler.open("wb", buffering=0) as file, pytest.raises(OSError, match="No space"):
        while True:
            file.write(b"x" * 4096)
    full = node.spec("main/new#1", "sleep", "1000")
    try:
        new = node.ask("spawn", **full)["pid"]
    except errors.Unavailable as trouble:
        assert trouble.code == "out_of_resources"
        new = None
    Path(node.home, "runtime/units/main/old/0/stdio/stdin").write_text("go\n")
    assert node.end("main/old#1")["code"] == 12
    node.kill_boot()
    if new:  # nothing was persisted, yet nothing is lost
        assert alive(new)
    filler.unlink()
    assert node.start()["pid"] != pid
    if new:
        assert node.runs()["main/new#1"]["pid"] == new
    else:
        assert node.spawn("main/new#1", "sleep", "1000")
    wait_for(lambda: node.runs()["main/new#1"]["state"] == "running")
