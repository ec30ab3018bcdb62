"""A cluster of the released version 0.1.0 is updated node by node while its units keep running."""

import json
import subprocess
from contextlib import ExitStack
from pathlib import Path

from support import platform_versions as versions
from support.cli import SLEEPER, Site, site
from support.ports import free_port
from support.waiting import wait_for

APP = """
app: plant
classes: {idle: {command: [sleep, '86400'], ready: spawned, upgrade: {healthy_for: 0s}}}
services:
  probe: {class: idle, node: every}
  single: {class: idle, node: any, exclusive: true, lease: 120s}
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
    versions.earlier(tmp_path / "released", "4fed950a")
    project = tmp_path / "released/pyproject.toml"  # without extras, whose new dependencies would need an index
    project.write_text(project.read_text().replace("[project.optional-dependencies]", "[tool.unused]"))
    versions.present(tmp_path / "present")
    python = versions.install(versions.build(tmp_path / "released", "0.1.0", tmp_path), tmp_path / "old")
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
        wait_for(lambda: running() == ["9.0.0", "0.1.0", "0.1.0"], "a mixed cluster")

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
