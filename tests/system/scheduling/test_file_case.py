"""Files whose names differ from a trigger's pattern only in case."""

from support.cli import site
from support.waiting import wait_for

LOAD = """
tasks:
  load:
    command: [sh, -c, 'cat "$HEADWORKS_RECORDS"']
    trigger: {file: {path: inbox/*.csv, stable: 10ms, ignore_case: CHOICE}}
"""


def test_a_file_that_differs_in_case_is_reported_and_can_be_matched() -> None:
    with site(in_process=True) as here:
        (here.folder / "inbox").mkdir()
        for name in ("DATA.CSV", "small.csv"):
            (here.folder / "inbox" / name).write_text("1\n")
        here.up(LOAD.replace("CHOICE", "false"))
        wait_for(lambda: "small.csv" in here.hw("logs", "load").out, "the run for the other file")
        assert "DATA.CSV does not match *.csv; set `ignore_case: true`" in here.hw("why", "load").good().err
        assert "DATA.CSV" not in here.hw("logs", "load").out
        here.up(LOAD.replace("CHOICE", "true"))
        wait_for(lambda: "DATA.CSV" in here.hw("logs", "load").out, "its run")
        assert "does not match" not in here.hw("why", "load").good().err
        here.until("load", "done")
        assert here.hw("logs", "load").out.count("small.csv") == 1, "what had its run gets no second one"
