"""Losses and warnings of stages appear in `hw status`, and losses survive restarts."""

from headworks.streams.client.connect import connect
from support.cli import site
from support.stages import values
from support.waiting import wait_for

PLATFORM = """
topics: {raw: {partitions: 1}}
stages:
  copy: {from: raw, to: "good?every=100ms&compression=zstd"}
  pick: {from: good, to: picked, sql: "select n, missing from records"}
"""


def test_a_loss_is_a_fault_until_it_is_acknowledged() -> None:
    with site() as test_site:
        test_site.up(PLATFORM)
        test_site.hw("topic", "produce", "raw", '{"n": 1}').good()
        (warning,) = wait_for(lambda: test_site.hw("status", "--json").json["stage_warnings"], "the warning")
        assert warning.startswith("main/pick warns:") and "`missing`" in warning
        assert "1 stage warning" in test_site.hw("status").good().out
        bootstrap = test_site.hw("status", "--json").json["bootstrap"]
        assert values(bootstrap, "good") == [{"n": 1}] and "through good" in test_site.hw("graph").out

        test_site.hw("stop", "copy").good()
        test_site.hw("topic", "produce", "raw", "{}", "{}", "{}").good()
        with connect(bootstrap) as client:
            client.delete_records([("raw", 0)])
        test_site.hw("start", "copy").good()
        wait_for(lambda: test_site.hw("status", "--json").json["faults"], "the incident")
        test_site.hw("down").good()
        test_site.up(PLATFORM)
        status = test_site.hw("status")
        assert status.code == 3 and "3 records were deleted before delivery to good" in status.out
        assert "3 records were deleted" in test_site.hw("why", "copy").out

        assert "cannot find incidents" in test_site.hw("stage", "ack", "pick").err
        assert test_site.hw("stage", "ack", "copy").good().out == "acknowledged 1 incident of copy\n"
        assert test_site.hw("status", "--json").json["faults"] == []
