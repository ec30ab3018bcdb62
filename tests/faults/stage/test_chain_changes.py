"""Changing a chain of stages under load neither loses, duplicates nor reorders records."""

import json
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from headworks.client import Client
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import END
from headworks.streams.log.record_batch import Record
from support.arrivals import KEYS, in_parquet, in_sqlite, in_topic, watching
from support.cli import Site, site
from support.sizes import size
from support.stages import produce, values
from support.waiting import wait_for

HEAD = "topics: {raw: {partitions: 2}}\nstages:\n"
PLAIN = HEAD + "  archive: {from: raw, to: archive}\n"
ENDS = '[archive, "sqlite:plant.db?table=archive", "parquet:files/?every=1s"]'
RATE, PORTION = 1000, 20  # records a second, and at once


def chain(*names: str, bypassed: str = "", formerly: str = "") -> str:
    """Each stage writes the topic of its first letter, and adds this letter to the field `via`."""
    lines, source = [], "raw"
    for name in names:
        more = ", bypass: true" * (name == bypassed) + f", formerly: {name[0]}" * (name == formerly)
        query = f"select n, via || '{name[0]}' as via from records"
        lines.append(f'  {name}: {{from: {source}, to: {name[0]}, sql: "{query}"{more}}}\n')
        source = name[0]
    return f"{HEAD}{''.join(lines)}  archive: {{from: {source}, to: {ENDS}}}\n"


CHANGES = (  # each with the route of new records
    ("ba", chain("b", "a")),
    ("b", chain("b", "a", bypassed="a")),
    ("a", chain("a2", formerly="a2")),
    ("acb", chain("a2", "c", "b", formerly="a2")),
    ("", chain()),
    ("ab", chain("a", "b")),
)


@pytest.fixture
def here() -> Iterator[Site]:
    with site() as test_site:
        yield test_site


@contextmanager
def records(bootstrap: str) -> Iterator[list[int]]:
    """Produce 1,000 records per second during the block, and yield their numbers."""
    written, over = list[int](), threading.Event()

    def write() -> None:
        with connect(bootstrap) as client:
            writer, began_at = client.producer(), time.monotonic()
            while not over.wait(began_at + len(written) / RATE - time.monotonic()):
                some = range(len(written), len(written) + PORTION)
                writer.append("raw", [Record(b"%d" % (n % KEYS), b'{"n": %d, "via": ""}' % n) for n in some])
                written.extend(some)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield written
    finally:
        over.set()
        thread.join()


def newest(bootstrap: str) -> int:
    """The last number that has come through the chain."""
    return max((row["n"] for row in values(bootstrap, "archive")), default=0)


def way_of_newest(bootstrap: str) -> str:
    """The stages that the last record in the archive has passed."""
    with connect(bootstrap) as client:
        end = client.offsets([("archive", 0)], END)["archive", 0]
        fetched = [record for batch in client.fetch({("archive", 0): max(0, end - 10)}) for record in batch.records]
    return str(json.loads(fetched[-1].value or b"")["via"])


def test_stages_are_inserted_reordered_renamed_bypassed_and_removed(here: Site) -> None:
    here.up(chain("a", "b"))
    bootstrap = here.hw("status", "--json").json["bootstrap"]
    readers = {
        "topic": in_topic(bootstrap, "archive"),
        "SQLite": in_sqlite(here.folder / "plant.db", "archive"),
        "Parquet": in_parquet(here.folder / "files"),
    }
    try:
        with watching(readers) as seen:
            with records(bootstrap) as written:
                wait_for(lambda: all(item.count for item in seen.values()), "the first records")
                for way, config in CHANGES * size("STAGE_REWIRINGS", 1):
                    here.write(config)
                    here.hw("apply", "--yes").good()
                    before = len(written)
                    wait_for(lambda way=way: way_of_newest(bootstrap) == way, f"records that have passed {way!r}")
                    wait_for(lambda before=before: all(item.count > before for item in seen.values()), "new records")
            wait_for(lambda: all(item.count >= len(written) for item in seen.values()), "all records")
    except AssertionError as error:
        outputs = [here.hw(*words).out for words in (["ps"], ["topic", "lag"], ["logs"])]
        raise AssertionError("\n".join([f"{error}", *outputs])) from None
    assert {name: item.faults(written) for name, item in seen.items()} == {name: {} for name in seen}, here.hw(
        "logs"
    ).out
    assert all(len(item["via"]) == len(set(item["via"])) for item in values(bootstrap, "archive"))


@pytest.mark.slow
def test_a_chain_is_changed_again_while_a_new_stage_cannot_start(here: Site) -> None:
    here.up(chain("b"))
    bootstrap = here.hw("status", "--json").json["bootstrap"]
    produce(bootstrap, "raw", [{"n": 1, "via": ""}])
    wait_for(lambda: newest(bootstrap) == 1, "the first record")
    gate = "tasks: {gate: {command: [sleep, '600'], trigger: on-start}}\n"
    here.write(gate + chain("b", "a").replace("a: {from", "a: {depends_on: {gate: succeeded}, from"))
    here.hw("apply", "--yes").good()
    client = Client(here.home)
    wait_for(lambda: client.call("GET", "/v1/stages")["stages"]["main/archive"][0]["source"] == "a", "its new source")
    here.write(chain("a"))
    here.hw("apply", "--yes").good()
    produce(bootstrap, "raw", [{"n": 2, "via": ""}])
    wait_for(lambda: newest(bootstrap) == 2, "the second record")
    assert [row["n"] for row in values(bootstrap, "archive")] == [1, 2]


@pytest.mark.slow
def test_a_renamed_stage_writes_no_duplicates(here: Site) -> None:
    here.up(PLAIN)
    bootstrap = here.hw("status", "--json").json["bootstrap"]
    produce(bootstrap, "raw", [{"n": 1}])
    wait_for(lambda: values(bootstrap, "archive"), "the first record")
    here.write(PLAIN.replace("  archive: {", "  save: {"))
    for refused in (here.hw("plan"), here.hw("apply")):
        assert refused.code == 2 and "set `formerly: archive` to keep the position" in refused.err
    assert list(here.units()) == ["archive"]
    here.write(PLAIN.replace("  archive: {", "  save: {formerly: archive, "))
    here.hw("apply").good()
    wait_for(lambda: list(here.units()) == ["save"], "the end of the old process")
    produce(bootstrap, "raw", [{"n": 2}])
    wait_for(lambda: newest(bootstrap) == 2, "the second record")
    assert values(bootstrap, "archive") == [{"n": 1}, {"n": 2}]
    assert "save" in here.hw("topic", "reset", "main.archive.to.archive", "raw", "--to", "earliest", "--yes").err
