"""What people and Prometheus learn about a running stage, and what `hw stage try` shows."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest

from support.cli import Site, site
from support.ports import free_port
from support.waiting import wait_for

PLATFORM = """
stages:
  orders: {{from: "sqlite:shop.db?table=sales&by=id", to: orders}}
  copy:
    from: orders
    command: [sh, pass.sh]
    env: {{WORD: Ann}}
    to: ["sqlite:copy.db?table=t", "postgresql://writer:${{secret:db}}@127.0.0.1:{port}/plant?table=t"]
"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    """It declares no topic, and its PostgreSQL is away."""
    with site() as place:
        with closing(sqlite3.connect(place.folder / "shop.db")) as shop:
            shop.executescript(
                "create table sales (id integer, who text); insert into sales values (1, 'Ann'), (2, 'Li')"
            )
        (place.folder / "pass.sh").write_text('grep "$WORD" || true')
        (place.home / "secrets").mkdir(parents=True)
        (place.home / "secrets/db").touch(0o600)
        (place.home / "secrets/db").write_text("hunter2@/?%\n")
        place.up(PLATFORM.format(port=free_port()))
        delivered = 'delivered_records_total{instance="main/copy",target="sqlite:copy.db?table=t"} 2'
        wait_for(lambda: delivered in place.hw("metrics").out, "the records, before a command starts the broker")
        yield place


def test_a_target_that_was_never_reached_is_reported_and_delays_no_other(here: Site) -> None:
    def away() -> list[dict[str, Any]]:
        targets = here.hw("topic", "lag", "--over", "0", "--json").good().json["stages"]
        return [one for one in targets if one["target"].startswith("postgresql") and one["waiting"]]

    (target,) = wait_for(away, "the report")
    assert target["stage"] == "main/copy" and "cannot reach" in target["problem"] and target["since"]
    said = {words: here.hw(*words.split()).out for words in ("metrics", "topic lag --over 0", "graph", "logs")}
    labels = f'{{instance="main/copy",target="{target["target"]}"}}'
    assert f"headworks_stage_up{labels} 0" in said["metrics"]
    assert f"headworks_stage_oldest_waiting_seconds{labels} 0\n" not in said["metrics"]
    assert "cannot reach" in said["topic lag --over 0"] and target["target"] in said["graph"]
    assert not any("hunter2" in text for text in said.values())


def test_a_table_and_a_program_are_tried_from_any_folder(here: Site) -> None:
    rows = here.hw("stage", "try", "orders", "--sql", "select who, whom from records", folder=here.root).good()
    assert '{"who":"Li"}' in rows.out and "no record so far has the field `whom`" in rows.err
    passed = here.hw("stage", "try", "copy", folder=here.root).good().out
    assert "Ann" in passed and "Li" not in passed


def test_the_limits_of_the_broker_are_shown(here: Site) -> None:
    limits = {one["name"]: one for one in here.hw("topic", "limits", "--json").good().json["limits"]}
    assert limits.keys() == {"connections", "partitions"}
    assert (
        f'headworks_broker_limit{{resource="connections"}} {limits["connections"]["limit"]}' in here.hw("metrics").out
    )


def test_a_stage_that_is_stopped_is_not_reported_as_connected(here: Site) -> None:
    here.hw("stop", "orders").good()
    assert 'headworks_stage_up{instance="main/orders"' not in here.hw("metrics").out
