"""A redrive from the console discards dead letters only on request."""

from headworks.streams.client.connect import connect
from headworks.streams.client.dead_letters import BEFORE_TOPIC
from headworks.streams.log.record_batch import Record
from support.console_application import call
from support.platform import running_in_process

OPERATOR = {"user": "alice", "origin": "http://localhost"}


def test_undeliverable_letters_are_kept_unless_the_operator_discards_them() -> None:
    with running_in_process() as platform:
        with connect(platform.call("POST", "/v1/topics")[1]["bootstrap"]) as client:
            for topic in ("raw", "raw.dlq"):
                client.create_topic(topic, 1, {})
            client.producer().append(
                "raw.dlq", [Record(b"a", b"1"), Record(b"b", b"?", headers=((BEFORE_TOPIC, b"raw"),))]
            )
        _, error = call(platform.home, "POST", "/redrive", {"topic": "raw", "skip_undeliverable": "no"}, **OPERATOR)
        assert error["message"].startswith("cannot redrive record 1")
        assert platform.get("/v1/dead-letters/raw")["pending"] == 2
        _, result = call(platform.home, "POST", "/redrive", {"topic": "raw", "skip_undeliverable": True}, **OPERATOR)
        assert result == {"summary": "1 record sent back to raw: 1 for all readers; 1 skipped"}
        assert platform.get("/v1/dead-letters/raw")["pending"] == 0
        changes = platform.get("/v1/events?changes=1&by=alice&subject=raw")["events"]
        assert [change["kind"] for change in changes] == ["ChangeFailed", "Changed"]
