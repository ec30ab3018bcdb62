"""Offsets that stages leave behind when their chain changes do not count as lag."""

from support.cli import site
from support.waiting import wait_for

HEAD = "topics: {raw: {}}\nstages:\n"


def test_a_removed_stage_does_not_fall_behind() -> None:
    with site(in_process=True) as here:

        def send(word: str) -> None:
            here.hw("topic", "produce", "raw", word).good()
            wait_for(lambda: word in here.hw("topic", "tail", "out").out, "the record at the end of the chain")

        here.up(HEAD + "  clean: {from: raw, to: clean}\n  last: {from: clean, to: out}\n")
        send("first")
        here.up(HEAD + "  last: {from: raw, to: out}\n")
        send("second")
        lags = here.hw("topic", "lag", "--over", "0", "--json").good().json["partitions"]
        assert {lag["group"] for lag in lags} == {"main.last.to.out"}
