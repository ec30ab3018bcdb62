"""A change that deletes stored data needs confirmation, and a rollback restores the files of an archive."""

import json
import subprocess
import time

from headworks.streams.address import read
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.cli import Site, site
from support.terminal import Terminal
from support.waiting import wait_for

PLATFORM = """
topics: {readings: {retention: forever}}
stages:
  archive: {from: readings, to: "parquet:${data_dir}/?every=0.2s&merge=daily&retention=%s", data: true}
"""
APP = """
app: shop
topics: {orders: {retention: %s}}
stages:
  archive: {from: orders, to: "parquet:${data_dir}/?every=0.2s&retention=%s"}
"""


def send(here: Site, topic: str, *ages_days: int) -> None:
    now_ms = round(time.time() * 1000)
    records = [Record(b"k", json.dumps({"age": age}).encode(), (), now_ms - age * 86_400_000) for age in ages_days]
    with connect(str(read(here.home))) as client:
        client.producer().append(topic, records)


def wait_for_ages(here: Site, table: str, *ages: int) -> None:
    def archived() -> list[int]:
        result = here.hw("query", f'select age from "{table}" order by time', "--json")
        return [row["age"] for row in result.json["rows"]] if result.code == 0 else []

    wait_for(lambda: archived() == list(ages), f"the rows {ages}")


def test_a_mistyped_retention_is_refused_and_can_be_rolled_back() -> None:
    with site() as here:
        here.up(PLATFORM % "730d")
        send(here, "readings", 300, 200, 100, 50)
        wait_for_ages(here, "archive", 300, 200, 100, 50)
        send(here, "readings", 0)
        wait_for(lambda: "merged" in here.hw("logs", "archive").out, "the merge")

        here.write(PLATFORM % "365d")
        assert "DATA AT RISK" in here.hw("apply").good().out
        here.write(PLATFORM % "73d")
        plan = here.hw("plan").good().out
        assert "in the target: 3 days, " in plan and "--yes" in plan
        for refused in (here.hw("apply"), here.hw("up", ".", "-d")):
            assert refused.code == 2 and "3 days" in refused.err and "--yes" in refused.err
        terminal = Terminal(here, "apply")
        terminal.until("Delete it?")
        terminal.type("n\r")
        assert terminal.ended() == 2
        here.hw("down").good()
        assert here.hw("up", ".", "-d").code == 2
        here.hw("up", "-d").good()
        wait_for_ages(here, "archive", 300, 200, 100, 50, 0)

        here.hw("apply", "--yes").good()
        wait_for_ages(here, "archive", 50, 0)
        here.hw("rollback").good()
        wait_for_ages(here, "archive", 300, 200, 100, 50, 0)
        mistyped = here.hw("releases", "main", "--json").json["releases"][-2]["name"]
        assert here.hw("rollback", "main", mistyped).code == 2


def test_deployments_and_pushes_need_confirmation() -> None:
    with site() as here:
        here.up()
        (app := here.folder / "shop").mkdir()
        remote = here.hw("git-remote", "shop", "--json").good().json["path"]

        def git(*words: str) -> subprocess.CompletedProcess[str]:
            command = ["git", "-c", "user.name=ann", "-c", "user.email=ann@example.com", *words]
            return subprocess.run(command, cwd=app, capture_output=True, text=True, check=False)

        (app / "app.yaml").write_text(APP % ("400d", "400d"))
        here.hw("deploy", "shop", "--release", "long").good()
        send(here, "orders", 100)
        wait_for_ages(here, "shop/archive", 100)

        (app / "app.yaml").write_text(APP % ("400d", "40d"))
        assert "in the target: 1 day, " in here.hw("deploy", "shop", "--plan").good().out
        assert here.hw("deploy", "shop").code == 2
        here.hw("deploy", "shop", "--release", "short", "--yes").good()
        here.hw("rollback", "shop").good()
        assert here.hw("upgrade", "shop", "short").code == 2

        (app / "app.yaml").write_text(APP % ("40d", "400d"))
        for words in ("init -q", "add .", "commit -qm shorter"):
            assert git(*words.split()).returncode == 0
        refused = git("push", remote, "HEAD:refs/heads/main")
        assert refused.returncode and "400d → 40d" in refused.stderr and "git push -o yes" in refused.stderr
        confirmed = git("push", "-o", "yes", remote, "HEAD:refs/heads/main")
        assert confirmed.returncode == 0 and "NOT RELEASED" not in confirmed.stderr, confirmed.stderr
        assert here.hw("topic", "describe", "orders", "--json").json["settings"]["retention.ms"] == str(40 * 86_400_000)
