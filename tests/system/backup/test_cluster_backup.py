"""One `backup:` block on a cluster: every server follows it, and the kit leads to a working cluster again."""

import json
import shutil

from headworks.config.recipes.definitions import read_definitions
from support import conda
from support.cli import SLEEPER, Site
from support.machines import machines, power_off
from support.waiting import wait_for

KEY = "/shared/user/step"
NOTES = "services:\n  notes: {command: [sleep, infinity], ready: spawned, data: true}\n"


def has_task(node: Site) -> bool:
    return "backup" in node.units()


def test_all_servers_share_one_backup_configuration_and_one_restores_the_cluster(tmp_path) -> None:
    block = f"backup: {{to: {tmp_path}/repository, every: 36500d, keep_for: 36500d, env: {{X: '${{secret:x}}'}}}}\n"

    def declare(first: Site) -> None:
        first.hw("secret", "set", "x", "--generate").good()
        first.up(block + SLEEPER)

    with machines("a", "b", "c", "box", alone=declare, edges=["box"]) as (a, b, c, box):
        b.up(NOTES)
        (b.home / "volumes/main/notes/page").write_text("on b")
        a.hw("store", "put", KEY, "saved").good()
        wait_for(lambda: has_task(b) and has_task(c), "the tasks on the other servers")
        source = read_definitions(c.home, with_backup=True)["backup"].download_env
        assert source["HEADWORKS_PACKAGES"] == str(conda.CHANNEL)
        assert not has_task(box) and not (box.home / "secrets/backup.admin.password").exists()
        for node in (a, b):
            node.hw("backup").good()
        a.hw("secret", "rotate", "backup.admin.password").good()
        (kit := tmp_path / "kit").write_text(b.hw("backup", "--kit").good().out)
        assert json.loads(a.hw("backup", "--kit").out) == json.loads(kit.read_text())
        assert json.loads(kit.read_text())["nodes"] == ["a", "b", "c"]
        assert "removed 2 earlier keys" in a.hw("backup", "--revoke").good().out
        assert "backup" not in str(a.hw("status", "--json").json["fault_tolerance"]["services"])

        c.up(block.replace("every: 36500d", "every: 36499d") + SLEEPER)
        wait_for(lambda: str(36499 * 86400) in b.hw("config", "--json").out, "the change on another server")

        power_off(a)
        b.hw("run", "backup").good()
        assert len(b.hw("backup", "--list", "--json").good().json["backups"]) == 2
        assert "--from" in c.hw("restore", str(kit), "--only", "service:notes", "--as", "copy").err
        c.hw("restore", str(kit), "--from", "b", "--only", "service:notes", "--as", "copy").good()
        assert (c.home / "volumes/main/copy/page").read_text() == "on b"

        shutil.rmtree(a.home)
        restored = a.hw("restore", str(kit), "--from", "a").good()
        assert "hw store recover" in restored.err and not (a.home / "runtime/boot/pid").exists()
        a.hw("up", "-d").good()
        assert wait_for(lambda: box.hw("node", "ls", "--json").code == 0 and a.hw("store", "get", KEY).out) == "saved"

        c.up(SLEEPER)
        wait_for(lambda: not has_task(b) and not has_task(c), "the removal of the tasks")
