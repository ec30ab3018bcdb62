"""A data trigger keeps its queue when its task is renamed."""

from support.cli import Site, site
from support.waiting import wait_for

PLATFORM = """
topics: {orders: {}}
tasks:
  %s: {command: [sh, -c, 'cat "$HEADWORKS_RECORDS" >> seen'], trigger: {data: {topic: orders, %s}}}
"""


def wait_for_records(here: Site, count: int) -> None:
    seen = here.folder / "seen"
    wait_for(lambda: seen.exists() and len(set(seen.read_text().splitlines())) == count, f"{count} records")


def test_a_renamed_task_processes_the_records_that_were_waiting() -> None:
    with site() as here:
        here.up(PLATFORM % ("first", ""))
        wait_for(lambda: "trigger.main/first" in here.hw("topic", "lag").out, "the position of the trigger")
        here.hw("pause", "first").good()
        here.hw("topic", "produce", "orders", "1", "2", "3").good()
        here.write(PLATFORM % ("second", ""))
        refused = here.hw("apply")
        assert refused.code == 2 and "formerly: first" in refused.err
        here.write(PLATFORM % ("second", "formerly: first"))
        here.hw("apply").good()
        wait_for_records(here, 3)
        assert len((here.folder / "seen").read_text().splitlines()) == 3

        wait_for(lambda: "trigger.main/second" in here.hw("topic", "lag").out, "the position of the trigger")
        here.write("topics: {orders: {}}")  # a move to another app takes two changes
        here.hw("apply").good()
        here.hw("topic", "produce", "orders", "4").good()
        here.write(PLATFORM % ("third", "formerly: main/second"))
        here.hw("apply").good()
        wait_for_records(here, 4)

        (here.folder / "seen").unlink()
        here.write(PLATFORM % ("fourth", "start: oldest"))
        here.hw("apply").good()
        wait_for_records(here, 4)
