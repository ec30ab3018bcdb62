"""Declared topics on a running platform: creation, changes and I/O with `hw topic`, while processes are killed."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from headworks.client import Client
from headworks.errors import Conflict
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import END
from headworks.streams.client.topics import create
from headworks.streams.log.record_batch import Record, pack, seal
from headworks.unit.topics import Topics
from support.cli import HW, SLEEPER, Site, site
from support.terminal import Terminal
from support.waiting import TIMEOUT_S, wait_for

TOPICS = """
topics:
  levels: {partitions: 2, schema: levels.json}
  recipes: {compact: true}
services:
  sleeper: {command: [sh, -c, "echo at $HEADWORKS_BOOTSTRAP; exec sleep 86400"], ready: spawned}
"""
LAST_WORDS = """
import signal, sys
from headworks import unit
from headworks.unit import topics

def end(*_):
    topics.write("recipes", "good night", key="last")
    sys.exit(0)

signal.signal(signal.SIGTERM, end)
unit.ready()
while True:
    signal.pause()
"""
SCHEMA = {"version": "1.0", "type": "object", "required": ["x"], "properties": {"x": {"type": "number"}}}


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as test_site:
        (test_site.folder / "levels.json").write_text(json.dumps(SCHEMA))
        test_site.up(TOPICS)
        wait_for(lambda: about(test_site)["broker"] == "up", "the broker")
        yield test_site


def about(place: Site) -> dict[str, Any]:
    from headworks.client import Client

    return Client(place.home).call("GET", "/v1/topics")


def partitions(place: Site) -> dict[str, int]:
    return {topic["name"]: topic["partitions"] for topic in place.hw("topic", "ls", "--json").json["topics"]}


def broker_pid(place: Site) -> int:
    return int((place.home / "runtime/broker/pid").read_text().split()[0])


def test_declared_topics_are_created(here: Site) -> None:
    wait_for(lambda: partitions(here).get("recipes") == 1, "the topics")
    assert partitions(here)["levels"] == 2
    bootstrap = here.hw("status", "--json").json["bootstrap"]
    wait_for(lambda: f"at {bootstrap}" in here.hw("logs", "sleeper").out, "what the unit was told")
    assert here.hw("topic", "describe", "recipes", "--json").json["settings"]["cleanup.policy"] == "compact"


def test_a_deleted_declared_topic_is_recreated(here: Site) -> None:
    def settings() -> dict[str, str]:
        shown = here.hw("topic", "describe", "levels", "--json")
        return shown.json["settings"] if shown.code == 0 else {}

    with EmbeddedClient(about(here)["bootstrap"], TIMEOUT_S) as cluster:
        before = wait_for(lambda: cluster.topics()["levels"].id, "the topic")
        cluster.delete_topic("levels")
        wait_for(
            lambda: about(here)["faults"].get("levels") or cluster.topics()["levels"].id != before,
            "it to be said, or to be over",
        )
        wait_for(lambda: "levels" in cluster.topics(), "the topic, without a request for it")
        wait_for(lambda: partitions(here)["levels"] == 2 and "record.schema" in settings(), "all that is declared")
        cluster.delete_topic("levels")
        with suppress(Conflict):  # we were slower
            create(cluster, "levels", 1, {})  # as a client's auto-creation does
        wait_for(lambda: partitions(here)["levels"] == 2 and "record.schema" in settings(), "all that is declared")
    wait_for(lambda: not about(here)["faults"], "nothing to tell")
    last_events = "recent events"  # they name it if the health was measured while it was gone
    wait_for(lambda: "levels" not in here.hw("status").out.partition(last_events)[0], "the same in `hw status`")


def test_records_are_written_and_found(here: Site) -> None:
    here.hw("topic", "produce", "levels", '{"x": 1}', "-k", "pump-1", "--header", "site=north").good()
    here.hw("topic", "produce", "levels", '{"x": 2}', '{"x": 3}', "-k", "pump-2").good()
    bad = here.hw("topic", "produce", "levels", '{"y": 1}')
    assert bad.code == 2 and "must contain ['x']" in bad.err

    def found(*words: str) -> list[float]:
        records = here.hw("topic", "tail", "levels", "--json", *words).json["records"]
        return sorted(record["value"]["x"] for record in records)

    assert found() == [1, 2, 3]
    assert found("--key", "pump-2") == [2, 3]
    assert found("--header", "site=north") == [1]
    assert found("--where", "value.x >= 2 and key == 'pump-2'", "-n", "1") in ([2], [3])
    assert found("--from", "10m") == found("--from", "earliest") == [1, 2, 3]
    assert found("--from", "latest") == []
    record = here.hw("topic", "tail", "levels", "--header", "site=north", "-o", "jsonl").json
    assert record["headers"] == {
        "site": "north", "hw-producer": "hw", "hw-version": "1.0", "hw-schema": "levels/1.0",
    }  # fmt: skip
    assert here.hw("topic", "tail", "levels", "--key", "pump-1", "--raw").out == '{"x": 1}\n'


def test_lines_of_a_file_become_records_and_an_invalid_line_is_reported(here: Site) -> None:
    def produce(text: str) -> subprocess.CompletedProcess[str]:
        command = [HW, "topic", "produce", "levels", "-k", "from a file"]
        return subprocess.run(command, env=here.environment(), input=text, capture_output=True, text=True, check=False)

    assert "2 records written" in produce('\ufeff{"x": 1}\r\n\r\n{"x": 2}\r\n\r\n').stderr
    assert here.hw("topic", "tail", "levels", "--key", "from a file", "--raw").out == '{"x": 1}\n{"x": 2}\n'
    wrong = produce('{"x": 3}\n\n{"y": 1}\n')
    assert wrong.returncode == 2 and 'cannot write `{"y": 1}` (line 3) to levels: ' in wrong.stderr


def test_record_content_cannot_control_the_terminal(here: Site) -> None:
    user = Topics(here.hw("status", "--json").json["bootstrap"], "main/cook", TIMEOUT_S)
    user.write("odd", b"\x1b[31mred\xc2\x9b2J", key="\x1b]0;title\x07")
    for words, expected in (((), "\\x1b[31mred\\x9b2J"), (("-o", "jsonl"), "\\u001b[31mred\\u009b2J")):
        seen = Terminal(here, "topic", "tail", "odd", *words)
        assert seen.ended() == 0
        assert expected in seen.text
        assert "\x1b[31m" not in seen.text and "\x1b]" not in seen.text and "\x9b" not in seen.text
    assert "\x1b[31mred\x9b2J" in here.hw("topic", "tail", "odd").out
    assert here.hw("topic", "tail", "odd", "--raw").out == "\x1b[31mred\x9b2J\n"


def test_empty_keys_and_duplicate_headers_are_kept(here: Site) -> None:
    user = Topics(here.hw("status", "--json").json["bootstrap"], "main/cook", TIMEOUT_S)
    user.write("keys", "keyless")
    user.write("keys", "empty", key="")
    here.hw("topic", "produce", "keys", "full", "-k", "k", "--header", "a=1", "--header", "a=2").good()
    assert here.hw("topic", "tail", "keys", "--key", "", "--raw").out == '"empty"\n'
    (record,) = here.hw("topic", "tail", "keys", "--key", "k", "--json").json["records"]
    assert record["headers"]["a"] == "2"
    assert [value for name, value in record["all_headers"] if name == "a"] == ["1", "2"]


def test_each_line_may_have_its_key(here: Site) -> None:
    Topics(here.hw("status", "--json").json["bootstrap"], "main/cook", TIMEOUT_S).write("pairs", "first", key="a")
    here.hw("topic", "produce", "pairs", "-K", ":", "pump-1:8.5", "pump-2:a:b", ":no name").good()
    here.hw("topic", "produce", "pairs", "-K", r"\t", "tab\tx").good()
    records = here.hw("topic", "tail", "pairs", "--json").json["records"]
    assert sorted((record["key"], record["value"]) for record in records) == [
        ("", "no name"), ("a", "first"), ("pump-1", 8.5), ("pump-2", "a:b"), ("tab", "x"),
    ]  # fmt: skip
    bad = here.hw("topic", "produce", "pairs", "-K", ":", "keyless")
    assert bad.code == 2 and "cannot write `keyless`: the key separator `:` is missing" in bad.err
    assert here.hw("topic", "produce", "pairs", "-K", ":", "-k", "one", "a:b").code == 2


def test_platform_topics_are_read_only(here: Site) -> None:
    wait_for(lambda: "events" in partitions(here), "the topic of events")
    assert "ConfigApplied" in here.hw("topic", "tail", "events", "-n", "1000").out
    refused = here.hw("topic", "produce", "events", "x")
    assert refused.code == 2 and "cannot write to events: only the platform may write to it" in refused.err


def metrics(place: Site) -> str:
    return Client(place.home).exchange("GET", "/metrics")[1].decode()


def test_records_are_read_until_a_time_or_an_offset(here: Site) -> None:
    with EmbeddedClient(about(here)["bootstrap"]) as client:
        client.create_topic("hours", 1, {"retention.ms": "-1"})
        hours = [Record(None, b"%d" % hour, timestamp_ms=(1_577_836_800 + hour * 3600) * 1000) for hour in range(4)]
        client.producer().append("hours", hours)
    tail, three = ("topic", "tail", "hours", "--raw"), "2020-01-01 03:00+00:00"
    assert here.hw(*tail, "--from", "2020-01-01 01:00+00:00", "--until", three).out == "1\n2\n"
    assert here.hw(*tail, "--until", "2", "-n", "1").out == "1\n"
    assert here.hw(*tail, "--until", "2020-01-02 00:00+00:00").out == "0\n1\n2\n3\n"
    with EmbeddedClient(about(here)["bootstrap"]) as client:
        client.producer().append("hours", [hours[1]._replace(value=b"late")])
    assert here.hw(*tail, "--from", "2020-01-01 01:00+00:00", "--until", "2020-01-01 02:00+00:00").out == "1\nlate\n"
    assert here.hw(*tail, "--from", three).out == "3\n"
    assert here.hw(*tail, "--until", "2020-01-01 02:00+00:00", "-n", "2").out == "1\nlate\n"
    assert "cannot use --until with --follow" in here.hw(*tail, "--until", three, "-f").err
    here.hw("topic", "rm", "hours", "--yes").good()


def test_the_newest_records_are_found_behind_markers_and_in_each_partition(here: Site) -> None:
    with EmbeddedClient(about(here)["bootstrap"]) as client:
        client.create_topic("turns", 2, {"retention.ms": "-1"})
        client.producer().append("turns", [Record(None, b"old", timestamp_ms=1000)] * 3, 1)
        writer = client.transactions("turns")
        for value in (b"1", b"2", b"3", b"aborted"):
            writer.append("turns", [Record(None, value, timestamp_ms=2000)], 0)
            if value == b"aborted":
                writer.abort()
            else:
                writer.commit("turns", {})
    tail = ("topic", "tail", "turns", "--raw", "-n")
    assert here.hw(*tail, "1").out == "3\n"
    assert here.hw(*tail, "4").out == "old\n1\n2\n3\n"
    here.hw("topic", "rm", "turns", "--yes").good()


def test_a_stage_has_no_lag_in_the_topic_that_keeps_its_position_in_another_cluster(here: Site) -> None:
    with EmbeddedClient(about(here)["bootstrap"]) as client:
        client.create_topic("means", 1, {})
        ours = client.topics(["means"])["means"].id.hex[:16]
        for group, read in (("main.in.to.means", "0123456789abcdef"), ("main.out.to.kafka.central.means", ours)):
            client.commit_offsets(group, {("means", 0): 0}, f"stage {read}")
    rows = here.hw("topic", "lag", "--topic", "means", "--json").good().json["partitions"]
    assert [row["group"] for row in rows] == ["main.out.to.kafka.central.means"]
    here.hw("topic", "rm", "means", "--yes").good()


def test_groups_are_listed_and_reset(here: Site) -> None:
    here.hw("topic", "produce", "recipes", "bread", "-k", "b").good()
    shown = here.hw("topic", "reset", "cook", "recipes", "--to", "earliest")
    assert "cook has not read recipes yet" in shown.err
    assert "nothing was changed" in shown.err and here.hw("topic", "lag", "cook").code == 4
    moved = here.hw("topic", "reset", "cook", "recipes", "--to", "earliest", "--yes").good()
    assert "will start at these offsets" in moved.err
    (lag,) = here.hw("topic", "lag", "cook", "--over", "0", "--json").json["partitions"]
    assert lag["lag"] == 1 and lag["clears_s"] is None
    expected = f'headworks_group_lag_records{{group="cook",topic="recipes",partition="{lag["partition"]}"}} 1'
    wait_for(lambda: expected in metrics(here), "the same lag in the metrics")
    here.hw("topic", "reset", "cook", "recipes", "--to", "latest", "--yes").good()
    assert here.hw("topic", "lag", "cook", "--json").json["partitions"][0]["lag"] == 0
    here.hw("topic", "produce", "recipes", "one", "two", "three", "-k", "b").good()
    read = ("topic", "tail", "recipes", "--group", "cook", "--raw")
    assert here.hw(*read, "-n", "2").out == "one\ntwo\n"
    assert [here.hw(*read).out for _ in range(2)] == ["three\n", ""]
    trigger = here.hw("topic", "reset", "trigger.main/bake", "recipes", "--to", "earliest", "--yes")
    assert trigger.code == 2 and "only mirrors" in trigger.err, "no trigger reads that position"


def test_dead_letters_are_counted_and_redriven_once(here: Site) -> None:
    address = here.hw("status", "--json").json["bootstrap"]
    user = Topics(address, "main/cook", TIMEOUT_S)
    user.write("orders", "soup")

    class Enough(BaseException):
        """Ends the reader from within."""

    def handle(_: object) -> None:
        raise Enough if "orders.dlq" in EmbeddedClient(address).topics() else ValueError("it is cold")

    user.specs = {}
    user.write("orders", "more soup")
    from headworks.model.specs import TopicSpec

    user.specs = {"orders": TopicSpec("orders", attempts=1)}
    with pytest.raises(Enough):
        user.each("orders", handle)
    listed = here.hw("topic", "ls", "--json").json["topics"]
    assert [topic["records"] for topic in listed if topic["name"] == "orders.dlq"] == [1], "how many wait can be seen"
    assert "it is cold" in here.hw("topic", "tail", "orders.dlq", "--json").out
    assert "1 record sent back" in here.hw("topic", "redrive", "orders").err
    assert "0 records sent back" in here.hw("topic", "redrive", "orders").err
    assert "hw.redrive" not in here.hw("topic", "lag", "--json").good().out, "nothing reads the dead letters"
    assert "hw.redrive" not in here.hw("topic", "describe", "orders.dlq", "--json").good().out
    assert here.hw("topic", "tail", "orders", "--raw").out.splitlines() == ['"soup"', '"more soup"', '"soup"']
    listed = here.hw("topic", "ls", "--json").json["topics"]
    assert [topic["records"] for topic in listed if topic["name"] == "orders"] == [3], (
        "marks of transactions are no records"
    )
    assert "1 partition, 3 records" in here.hw("topic", "describe", "orders").out


def test_dead_letters_are_redriven_once_whichever_process_is_killed(here: Site) -> None:
    """The command is killed repeatedly; each step is atomic."""
    address = here.hw("status", "--json").json["bootstrap"]
    letters = [str(number) for number in range(200)]
    user = Topics(address, "main/cook", TIMEOUT_S)
    for letter in letters:
        user.write("tea.dlq", letter)
    user.write("tea", "first")
    with EmbeddedClient(address) as cluster:
        for more in (1, 7, 20, 3, 40):
            before = cluster.offsets([("tea", 0)], END)["tea", 0]
            command = [HW, "topic", "redrive", "tea", "--every", "0.01"]
            process = subprocess.Popen(command, env=here.environment(), cwd=here.folder, stderr=subprocess.DEVNULL)
            wait_for(lambda: cluster.offsets([("tea", 0)], END)["tea", 0] >= before + more, "some letters")  # noqa: B023
            process.kill()
            process.wait()
    assert "sent back to tea" in here.hw("topic", "redrive", "tea").good().err
    received = here.hw("topic", "tail", "tea", "--raw", "--from", "earliest").out.splitlines()
    assert [json.loads(record) for record in received] == ["first", *letters]
    assert "0 records sent back" in here.hw("topic", "redrive", "tea").err


def test_a_topic_is_copied_byte_for_byte(here: Site, tmp_path: Path) -> None:
    here.hw("topic", "produce", "recipes", "cake", "-k", "c", "--header", "a=b").good()
    here.hw("topic", "export", "recipes", str(tmp_path / "a")).good()
    here.hw("topic", "import", str(tmp_path / "a"), "copied").good()
    here.hw("topic", "export", "copied", str(tmp_path / "b")).good()
    own = here.hw("topic", "import", str(tmp_path / "b"), "events")
    assert own.code == 7 and "specify another topic" in own.err and "hw topic empty" not in own.err
    first, second = ((tmp_path / suffix / "0").glob("*.log") for suffix in "ab")
    assert [path.read_bytes() for path in first] == [path.read_bytes() for path in second] != []
    assert "0 records written to copied; " in here.hw("topic", "import", str(tmp_path / "a"), "copied").good().err
    (tmp_path / "b/topic.json").unlink()
    (tmp_path / "b/0/00000000000000000009.log").touch()
    assert here.hw("topic", "export", "recipes", str(tmp_path / "b")).code == 7, "of an export that was killed"
    assert "--yes to remove copied" in here.hw("topic", "rm", "copied").err and "copied" in partitions(here)
    here.hw("topic", "rm", "copied", "--yes").good()
    assert "copied" not in partitions(here)
    assert here.hw("topic", "rm", "recipes", "--yes").code == 7


def test_an_import_continues_whichever_process_was_killed(here: Site, tmp_path: Path) -> None:
    """The command and the broker are killed. Each record is imported exactly once."""
    batches = [seal(pack([Record(b"k", b"%d" % number, (), 1_700_000_000_000)]), number) for number in range(3000)]
    (tmp_path / "a/0").mkdir(parents=True)
    (tmp_path / "a/0/00000000000000000000.log").write_bytes(b"".join(batches))
    about_it = {"name": "long", "partitions": 1, "settings": {"retention.ms": "-1"}}
    (tmp_path / "a/topic.json").write_text(json.dumps(about_it))
    command = [HW, "topic", "import", str(tmp_path / "a")]

    def written() -> int:
        with EmbeddedClient(about(here)["bootstrap"], TIMEOUT_S) as cluster:
            return cluster.offsets([("long", 0)], END)["long", 0] if "long" in cluster.topics() else 0

    for more in (1, 500, 200, 700, 3):
        before = written()
        process = subprocess.Popen(command, env=here.environment(), cwd=here.folder, stderr=subprocess.DEVNULL)
        wait_for(lambda: process.poll() is not None or written() >= before + more, "some records")  # noqa: B023
        process.kill()
        process.wait()
    before, pid = written(), broker_pid(here)
    process = subprocess.Popen(command, env=here.environment(), cwd=here.folder, stderr=subprocess.PIPE, text=True)
    wait_for(lambda: process.poll() is not None or written() > before, "some records")
    os.kill(pid, signal.SIGKILL)
    stderr = process.communicate()[1]
    assert process.returncode == 0 or "rerun the command to resume" in stderr
    wait_for(lambda: broker_pid(here) != pid and about(here)["broker"] == "up", "the next broker")
    assert "written to long" in here.hw("topic", "import", str(tmp_path / "a")).good().err
    here.hw("topic", "export", "long", str(tmp_path / "c")).good()
    assert (tmp_path / "c/0/00000000000000000000.log").read_bytes() == b"".join(batches)


def test_a_declared_topic_is_emptied_not_removed(here: Site) -> None:
    here.hw("topic", "produce", "recipes", "tea", "-k", "t").good()
    assert "hw topic empty recipes" in here.hw("topic", "rm", "recipes", "--yes").err
    assert "nothing was changed; add --yes to remove" in here.hw("topic", "empty", "recipes").good().err
    assert "tea" in here.hw("topic", "tail", "recipes", "--raw").out
    here.hw("topic", "empty", "recipes", "--yes").good()
    assert here.hw("topic", "tail", "recipes", "--raw").out == ""
    assert here.hw("topic", "describe", "recipes", "--json").json["settings"]["cleanup.policy"] == "compact"
    assert "the broker needs them" in here.hw("topic", "empty", "events", "--yes").err


def test_the_broker_outlives_the_system_process_and_is_restarted(here: Site) -> None:
    pid = broker_pid(here)
    os.kill(here.pid("system"), signal.SIGKILL)
    wait_for(lambda: here.hw("topic", "ls").code == 0 and about(here)["broker"] == "up", "the next system process")
    assert broker_pid(here) == pid
    os.kill(pid, signal.SIGKILL)
    wait_for(lambda: broker_pid(here) != pid and about(here)["broker"] == "up", "the next broker")
    assert "pump-1" in here.hw("topic", "tail", "levels").out


def test_a_changed_declaration_changes_the_topic(here: Site) -> None:
    changed = TOPICS.replace("partitions: 2", "partitions: 3, retention: 1h")
    here.write(changed)
    assert "partitions: 2 → 3" in here.hw("plan", str(here.folder)).out
    here.up(changed)
    wait_for(lambda: partitions(here)["levels"] == 3, "a third partition")
    assert here.hw("topic", "describe", "levels", "--json").json["settings"]["retention.ms"] == "3600000"
    here.write(TOPICS)
    fewer = here.hw("apply", str(here.folder))
    assert fewer.code == 2 and "`levels` has 3 partitions" in fewer.err, "records would have to go"
    here.write(changed)
    (here.folder / "levels.json").write_text(json.dumps({**SCHEMA, "version": "1.1", "required": ["x", "y"]}))
    refused = here.hw("apply", str(here.folder))
    assert refused.code == 2 and "is incompatible with version 1.0" in refused.err
    (here.folder / "levels.json").write_text(json.dumps({**SCHEMA, "version": "1.1"}))
    here.hw("apply", str(here.folder)).good()
    wait_for((here.home / "metadata/schemas/levels/1.1.json").exists, "the new version to be remembered")
    (here.folder / "levels.json").write_text(json.dumps(SCHEMA))
    for command in ("validate", "plan", "apply"):
        assert "is older than the previously applied version 1.1" in here.hw(command, str(here.folder)).good().err


def test_vanished_records_are_reported_and_new_records_start_runs() -> None:
    with site() as test_site:
        diary = test_site.folder / "diary"
        command = f"cat $HEADWORKS_RECORDS >> {diary}"
        test_site.up(
            f"topics: {{a: {{}}}}\ntasks: {{t: {{command: [sh, -c, '{command}'], trigger: {{data: {{topic: a}}}}}}}}"
        )

        def values() -> list[object]:
            return [json.loads(line)["value"] for line in diary.read_text().splitlines()] if diary.exists() else []

        armed = ("store", "get", "/app/main/armed/t")
        wait_for(lambda: json.loads(test_site.hw(*armed).out)["watched"], "the trigger to know where it begins")
        test_site.hw("topic", "produce", "a", "1", "2", "3").good()
        wait_for(lambda: values() == [1, 2, 3], "the runs of the first records")
        test_site.hw("down").good()
        (test_site.home / "data/a-0").rename(test_site.root / "elsewhere")
        test_site.hw("up", "-d").good()
        assert (
            f"the directory {test_site.home}/data/a-0, which held all its records, is missing"
            in test_site.hw("topic", "produce", "a", "4").err
        )
        assert "repaired a" in test_site.hw("topic", "repair", "a", "--yes").good().err
        test_site.hw("topic", "produce", "a", "4", "5", "6", "7").good()
        wait_for(lambda: values() == [1, 2, 3, 4, 5, 6, 7], "the runs of the new ones")
        (event,) = test_site.hw("events", "t", "--kind", "TopicReplaced", "--json").json["events"]
        assert "a-0 ends before the last read position 3" in event["text"]
        test_site.hw("down").good()


def test_without_topics_there_is_no_broker_until_a_client_asks() -> None:
    with site() as test_site:
        test_site.up(SLEEPER)
        assert about(test_site)["broker"] == "off"
        assert not (test_site.home / "runtime/broker/pid").exists()
        test_site.hw("topic", "ls").good()
        assert about(test_site)["broker"] == "up"
        test_site.hw("down").good()


def test_records_written_during_shutdown_are_kept(here: Site) -> None:
    """The broker stops after all units, and restarts with the platform."""
    (here.folder / "last.py").write_text(LAST_WORDS)
    (here.folder / "levels.json").write_text(json.dumps(SCHEMA))
    topics = TOPICS.replace("partitions: 2", "partitions: 3")
    here.up(topics + "  last: {command: [python, last.py], ready: {notify: 60s}}\n")
    here.hw("down").good()
    here.hw("up", "--wait").good()
    assert "good night" in here.hw("topic", "tail", "recipes").out
