"""A rerun gets the inputs of the failed run: its files, records and scheduled time."""

import json
from collections.abc import Iterator

import pytest

from support.cli import Site, site
from support.waiting import wait_for

pytestmark = pytest.mark.ordered

UNITS = """
topics: {readings: {}}
tasks:
  load:
    command: [sh, -c, 'test -e mended && cat "$HEADWORKS_FILE" >> loaded']
    trigger: {file: {path: "in/*.csv", stable: 100ms}}
  alarm:
    command: [sh, -c, 'test -e mended && cat "$HEADWORKS_RECORDS" >> alarms']
    trigger: {data: {topic: readings}}
  hourly:
    command: [sh, -c, 'echo "$HEADWORKS_NOMINAL_AT" >> hours; test -e mended']
    trigger: {every: 1h}
  patient:
    command: [sh, -c, 'cat "$HEADWORKS_FILE" >> kept; test -e hopeful || exit 1; until test -e well; do sleep 1; done']
    trigger: {file: {path: "patient/*.csv", stable: 100ms}}
    retries: 3
    restart: {backoff: 10m}
  plain: {command: ["false"]}
"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site(in_process=True) as instance:
        instance.write(UNITS)
        (instance.folder / "in").mkdir()
        instance.hw("up", ".", "-d").good()
        (instance.folder / "in/monday.csv").write_text("8.5\n")
        instance.until("load", "failed")
        wait_for(
            lambda: "trigger.main/alarm" in instance.hw("topic", "lag").good().out, "the trigger to watch its topic"
        )
        instance.hw("topic", "produce", "readings", "hot").good()
        instance.until("alarm", "failed")
        instance.hw("backfill", "hourly", "1h")
        assert instance.hw("run", "plain").code == 1
        for name in ("load", "alarm"):
            assert f"hw run {name} --again {name}#1" in instance.hw("why", name).out
        (instance.folder / "mended").touch()
        yield instance


def test_a_rerun_gets_the_same_files_and_refers_to_the_original(here: Site) -> None:
    here.hw("run", "load", "--again", "load#1").good()
    assert (here.folder / "loaded").read_text() == "8.5\n"
    assert "--again" not in here.hw("why", "load").out
    events = [json.loads(line) for line in here.hw("events", "load", "-o", "jsonl").out.splitlines()]
    assert {event["data"]["run"] for event in events if event["data"].get("again") == "main/load#1"} == {"main/load#2"}


def test_a_rerun_gets_the_same_records_even_after_later_runs(here: Site) -> None:
    here.hw("topic", "produce", "readings", "cold").good()
    alarms = here.folder / "alarms"
    wait_for(lambda: "cold" in alarms.read_text(), "the run of the second record")
    here.hw("run", "alarm", "--again").good()
    assert [json.loads(line)["value"] for line in alarms.read_text().splitlines()] == ["cold", "hot"]


def test_a_rerun_keeps_the_scheduled_time(here: Site) -> None:
    here.hw("run", "hourly", "--again").good()
    first, again = (here.folder / "hours").read_text().split()
    assert first == again


def test_an_invalid_rerun_is_explained(here: Site) -> None:
    (here.folder / "mended").unlink()
    gone = here.folder / "in/gone.csv"
    gone.write_text("9\n")
    wait_for(lambda: "gone.csv" in here.hw("why", "load").out, "the failure")
    gone.unlink()
    for words, code, text in (
        (("load", "--again"), 2, "gone.csv, no longer exists"),
        (("load", "--again", "main/load#99"), 4, "cannot find the run main/load#99"),
        (("load", "--again", "monday"), 2, "cannot parse the run ID"),
        (("load", "--again", "plain#1"), 2, "the run belongs to another unit"),
        (("plain", "--again", "1"), 2, "it had no records, files, arguments or scheduled time"),
        (("plain", "--again"), 4, "no failed run of main/plain"),
        (("load", "--again", "--at", "2h"), 2, "--at"),
    ):
        done = here.hw("run", *words)
        assert (done.code, text in done.err) == (code, True), (words, done)


def test_a_rerun_replaces_a_pending_retry(here: Site) -> None:
    (here.folder / "patient").mkdir(exist_ok=True)
    (here.folder / "patient/a.csv").write_text("7\n")
    here.until("patient", "backoff")
    (here.folder / "hopeful").touch()
    assert here.hw("run", "patient", "--again", "--timeout", "0").code == 124
    here.until("patient", "ready")
    twice = here.hw("run", "patient", "--again", "main/patient#1")
    assert (twice.code, "main/patient#2 is already processing the same input" in twice.err) == (2, True), twice
    (here.folder / "well").touch()
    here.until("patient", "done")  # and not in `backoff`, as while a retry waits
    assert (here.folder / "kept").read_text() == "7\n7\n"
