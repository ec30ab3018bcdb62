"""A cluster of the previous release is updated node by node while its units keep running."""

import json
import subprocess
from contextlib import ExitStack
from pathlib import Path

from headworks.home import Layout
from headworks.model.home_format import FORMAT
from headworks.store.sqlite.backup import format_of
from headworks.streams.address import bootstrap_of
from support import platform_versions as versions
from support.cli import HW, SLEEPER, Site, site
from support.ports import free_port
from support.released_site import released_site
from support.stages import values
from support.waiting import wait_for

APP = """
app: plant
classes: {idle: {command: [sleep, '86400'], ready: spawned, upgrade: {healthy_for: 0s}}}
services:
  probe: {class: idle, node: every}
  single: {class: idle, node: any, exclusive: true, lease: 120s}
"""


LINE = """
version: 1
app: line
services:
  write: {command: [python, write.py], ready: spawned, restart: never, node: a, cpus: 0, upgrade: {healthy_for: 0s}}
stages:
  halves:
    {from: numbers, to: halves, sql: "${file:halves.sql}", node: {halves: "yes"}, upgrade: {healthy_for: 0s}}
  thirds: {from: numbers, to: thirds, sql: "select n, n / 3 from records", node: a, upgrade: {healthy_for: 0s}}
topics: {numbers: {}}
"""
HALVES = "select n, n / 2 as half from records"
WRITE = """
import itertools, os, pathlib, time
from headworks.unit import topics

home = pathlib.Path(os.environ["HEADWORKS_HOME"])
for n in itertools.count():
    topics.write("numbers", {"n": n})
    if (home / "finish").exists():
        break
    time.sleep(0.05)
(home / "count").write_text(str(n + 1))
"""


def pids(nodes: list[Site]) -> list[dict[str, int]]:
    return [{name: unit["pid"] for name, unit in node.units().items() if unit["pid"]} for node in nodes]


def start_released(python: Path, nodes: list[Site]) -> None:
    def hw(node: Site, *words: str) -> str:
        argv = [str(python), "-c", "from headworks.cli.entry_point import run; run()", *words]
        return subprocess.check_output(argv, env=node.environment(), cwd=node.folder, text=True)

    first = nodes[0]
    first.write(SLEEPER)
    hw(first, "up", ".", "--wait")
    hw(first, "node", "invite", "--node", "a", "--address", f"127.0.0.1:{free_port()}")
    for name, node in zip("bc", nodes[1:], strict=True):
        token = json.loads(hw(first, "node", "invite", "--json"))["word"]
        hw(node, "node", "join", token, "--node", name, "--address", f"127.0.0.1:{free_port()}")
    (first.root / "plant").mkdir()
    (first.root / "plant/app.yaml").write_text(APP)
    hw(first, "deploy", "../plant")


def test_a_released_cluster_is_updated_node_by_node(tmp_path: Path) -> None:
    versions.earlier(tmp_path / "released")
    versions.present(tmp_path / "present")
    python = versions.install(versions.build(tmp_path / "released", "0.6.0", tmp_path), tmp_path / "old")
    (tmp_path / "old/pip.conf").write_text("[install]\nno-index = true\ncompile = false\n")
    with ExitStack() as closing:
        nodes = a, b, _ = [closing.enter_context(site()) for _ in "abc"]
        start_released(python, nodes)
        before, marker = pids(nodes), tmp_path / "fail"
        marker.touch()
        crash = f"import sys; assert not (os.path.exists({str(marker)!r}) and {str(b.home)!r} in sys.argv)"
        wheel = versions.build(tmp_path / "present", "9.0.0", tmp_path)
        wheel = versions.broken(wheel, "9.0.1", versions.NOT_IN_REHEARSAL + crash)
        update = "self-update", str(wheel), "--node", "every", "--healthy-for", "1", "--json"

        def running() -> list[str]:
            return [node["version"] for node in a.hw("node", "status", "--json").good().json["nodes"]]

        stopped = a.hw(*update, timeout_s=900)
        assert stopped.code == 6 and "not updated: b, c" in stopped.err, stopped.out + stopped.err
        assert "b: Headworks 9.0.1" in stopped.err
        assert [node["status"] for node in stopped.json["nodes"]] == ["updated", "failed", "not started"]
        wait_for(lambda: running() == ["9.0.0", "0.6.0", "0.6.0"], "a mixed cluster")

        assert "resume it with `hw self-update --node every`" in " ".join(a.hw("status").out.split())

        marker.unlink()
        wheel.unlink()
        system = a.pid("system")
        assert pids(nodes) == before
        a.hw("node", "drain", "c").good()
        before = pids(nodes)
        assert a.hw("self-update", "--node", "every", "--json", timeout_s=900).json["not_updated"] == ["c"]
        a.hw("node", "drain", "c", "--end").good()  # the skipped node catches up
        wait_for(lambda: running() == ["9.0.0"] * 3, "the new version on all nodes", timeout_s=900)
        wait_for(lambda: "the cluster update" not in a.hw("status").out, "the end of the update", timeout_s=900)
        assert a.pid("system") == system and pids(nodes) == before
        assert "headworks-update" not in a.hw("app", "ls").good().out
        wait_for(lambda: a.hw("status").code == 0, "a healthy cluster")
        b.hw("deploy", str(a.root / "plant"), "--again").good()


def join(server: Site, node: Site, name: str) -> None:
    token = server.hw("node", "invite", "--json").good().json["word"]
    node.hw("node", "join", token, "--node", name, "--address", f"127.0.0.1:{free_port()}").good()


def test_an_app_of_version_1_keeps_its_results_in_a_cluster_that_updates_itself(tmp_path: Path) -> None:
    versions.present(tmp_path / "present")
    wheel = versions.build(tmp_path / "present", "0.6.99", tmp_path)
    with released_site(tmp_path) as a, site() as b, site() as c:
        (tmp_path / "environment/pip.conf").write_text("[install]\nno-index = true\ncompile = false\n")
        b.program, b.starts = a.program, True
        a.up()
        a.hw("node", "invite", "--node", "a", "--address", f"127.0.0.1:{free_port()}").good()
        join(a, b, "b")
        a.hw("node", "label", "b", "halves=yes").good()
        app = a.root / "line"
        app.mkdir()
        for name, text in (("app.yaml", LINE), ("write.py", WRITE), ("halves.sql", HALVES)):
            (app / name).write_text(text)
        a.hw("deploy", str(app)).good()

        def results(topic: str) -> list[dict[str, int]]:
            return values(bootstrap_of(str(a.home), "embedded"), topic)

        def await_results() -> None:
            goal = len(wait_for(lambda: results("halves"), "the first result")) + 20
            wait_for(lambda: min(len(results("halves")), len(results("thirds"))) > goal, "further results")

        await_results()
        before = pids([a, b])
        update = a.hw("self-update", str(wheel), "--node", "every", "--healthy-for", "1", timeout_s=900).good()
        assert (
            "b:   line/halves: unchanged until the file is applied, as by `hw up DIRECTORY`, or deployed again"
            in update.err
        )
        assert pids([a, b]) == before
        assert [format_of(node.home / Layout.STORE_FILE) for node in (a, b)] == [FORMAT] * 2

        a.program = b.program = (HW,)
        a.hw("restart", "line/halves", "line/thirds").good()
        await_results()
        join(a, c, "c")  # which prepares the release from its files
        a.hw("node", "label", "c", "halves=yes").good()
        a.hw("node", "drain", "b").good()
        c.until("halves", "ready")
        await_results()

        (a.home / "finish").touch()
        count = int(wait_for((a.home / "count").read_text, "the last record"))
        wait_for(lambda: len(results("halves")) == len(results("thirds")) == count, "the last results")
        assert results("halves") == [{"n": n, "half": n // 2} for n in range(count)]
        assert results("thirds") == [{"n": n, "n / 3": n // 3} for n in range(count)]

        assert "`version: 1` is no longer supported" in a.hw("deploy", str(app), "--plan").err
        (app / "app.yaml").write_text(LINE.replace("version: 1", "").replace("cpus", "cpu_affinity"))
        assert a.hw("deploy", str(app), "--plan").good().out.count("the division changes") == 2
