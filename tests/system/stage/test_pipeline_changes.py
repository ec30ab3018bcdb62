"""Changing a pipeline: comparing an edit, saving and running tests, and replaying windows."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing, suppress

import pytest

from support.cli import Site, site
from support.waiting import wait_for

PLATFORM = """
topics: {raw: {retention: forever}, scaled: {retention: forever}}
stages:
  scale: {from: raw, to: scaled, lookup: {units: "csv:units.csv"}, sql: "select n * factor as n from records, units"}
  latest: {from: scaled, to: "sqlite:latest.db?table=latest&upsert=n"}
  sums:
    from: scaled
    window: 10s
    sql: select 'all' as key, sum(n) as n from records
    to: sqlite:plant.db?table=sums&upsert=key,time
"""
APP = """
version: 2
app: shop
env: {TOKEN: "${secret:token:-none}"}
stages:
  double: {from: raw, to: "sqlite:${data_dir}/shop.db?table=doubled", sql: select 2 * n as n from records}
"""
APP_TEST = 'tests: {doubles: {input: {raw: [{value: {n: 2}}]}, expect: {"stage:double": [{value: {n: 4}}]}}}'


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as test_site:
        (test_site.folder / "units.csv").write_text("unit,factor\nkwh,10\n")
        test_site.up(PLATFORM)
        rows = [f"2024-01-01T00:00:{second:02}Z,{second}\n" for second in (1, 11, 9, 15, 21)]
        (test_site.folder / "raw.csv").write_text("t,n\n" + "".join(rows))
        test_site.hw("topic", "produce", "raw", "--csv", "raw.csv", "--field", "time=t").good()
        yield test_site


def test_an_edit_is_compared_and_fails_the_saved_test(here: Site) -> None:
    assert "differs" not in here.hw("stage", "try", "scale", "--save", "scale").good().err
    assert "1 test passed" in here.hw("test").good().out
    assert not here.hw("stage", "try", "scale", "--compare", "--json").good().json["changed"]
    here.write(PLATFORM.replace("n * factor", "n + factor"))
    applied = here.hw("stage", "try", "scale").good()
    assert "the file differs" in applied.err and '{"n":210}' in applied.out
    assert "differs" not in here.hw("stage", "try", "sums").err
    assert '{"n":31}' in here.hw("stage", "try", "scale", "--edited").good().out
    old, new = here.hw("stage", "try", "scale", "--compare", "-n", "1", "--json").good().json["diff"]
    assert old.startswith("-") and '"n": 210' in old and '"n": 31' in new
    failed = here.hw("test")
    assert failed.code == 1 and old in failed.out and new in failed.out
    here.write("stages: [")
    assert "hw validate" in here.hw("stage", "try", "scale").good().err
    here.write(PLATFORM)


def test_a_replay_rewrites_whole_windows(here: Site) -> None:
    def query(sql: str) -> list[int]:
        with (
            suppress(sqlite3.OperationalError),
            closing(sqlite3.connect(here.folder / "plant.db")) as database,
            database,
        ):
            return [value for (value,) in database.execute(sql)]
        return []

    wait_for(lambda: query("select n from sums order by time")[:2] == [100, 260], "the first results")
    preview = here.hw("stage", "replay", "scale", "--json").good()
    assert preview.json["counted_twice"] == ["main/sums"] and "hw stage recompute scale" in preview.err
    assert preview.json["appended_twice"] == ["scaled"] and "would get them again: scaled" in preview.err
    assert "recompute" not in here.hw("stage", "replay", "sums").good().err
    replay = ("stage", "replay", "sums", "--from", "2024-01-01T00:00:14Z", "--json")
    assert "00:00:10" not in here.hw(*replay, "--partial-windows").good().err
    query("update sums set n = 0")
    assert "00:00:10" in here.hw(*replay, "--yes").good().err
    wait_for(lambda: query("select n from sums order by time")[:2] == [0, 260], "the replayed window")


@pytest.mark.slow
def test_an_app_is_tested_with_and_without_a_platform(here: Site) -> None:
    with site() as laptop:
        (laptop.folder / "app.yaml").write_text(APP)
        (laptop.folder / "shop.hwtest.yaml").write_text(APP_TEST)
        assert "1 test passed" in laptop.hw("test").good().out
        assert not laptop.home.exists()
        assert here.hw("test", str(laptop.folder), "--json").good().json["pipeline_tests"] == 1
        here.hw("deploy", str(laptop.folder)).good()
        assert "applied" not in here.hw("stage", "try", "shop/double", folder=laptop.folder).good().err
        (laptop.folder / "app.yaml").write_text(APP.replace("2 *", "3 *"))
        assert "differs" in here.hw("stage", "try", "shop/double", folder=laptop.folder).good().err
        assert '"n": 63' in here.hw("stage", "try", "shop/double", "--compare", folder=laptop.folder).good().out
        assert here.hw("test", str(laptop.folder)).code == 1
