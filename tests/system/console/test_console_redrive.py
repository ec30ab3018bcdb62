"""A redrive from the console discards dead letters only on request."""

from headworks.streams.client.connect import connect
from headworks.streams.client.dead_letters import BEFORE_TOPIC
from headworks.streams.client.interface import END
from headworks.streams.log.record_batch import Record
from support.console_application import call
from support.platform import running_in_process

PATH = "/api/v1/dead-letters/raw"
OPERATOR = {"user": "alice", "origin": "http://localhost"}


def test_undeliverable_letters_are_kept_unless_the_operator_discards_them() -> None:
    with running_in_process() as platform:
        with connect(platform.call("POST", "/v1/topics")[1]["bootstrap"]) as client:
            for topic in ("raw", "raw.dlq"):
                client.create_topic(topic, 1, {})
            client.producer().append(
                "raw.dlq", [Record(b"a", b"1"), Record(b"b", b"?", headers=((BEFORE_TOPIC, b"raw"),))]
            )
        _, error = call(platform.home, "POST", PATH, {}, **OPERATOR)
        assert error["message"].startswith("cannot redrive record 1")
        assert platform.get("/v1/dead-letters/raw")["pending"] == 2
        _, result = call(platform.home, "POST", PATH, {"skip_undeliverable": True}, **OPERATOR)
        assert result["summary"] == "1 record sent back to raw: 1 for all readers; 1 skipped"
        assert platform.get("/v1/dead-letters/raw")["pending"] == 0
        changes = platform.get("/v1/events?changes=1&by=alice&subject=raw")["events"]
        assert [change["kind"] for change in changes] == ["ChangeFailed", "Changed"]


def test_only_the_letters_that_were_on_screen_are_discarded() -> None:
    with running_in_process() as platform, connect(platform.call("POST", "/v1/topics")[1]["bootstrap"]) as client:
        for topic in ("raw", "raw.dlq"):
            client.create_topic(topic, 1, {})
        client.producer().append("raw.dlq", [Record(b"a", b"not json"), Record(b"b", b"?")])
        on_screen = platform.get("/v1/dead-letters/raw")["ends"]
        client.producer().append("raw.dlq", [Record(b"c", b"3")])
        _, result = call(platform.home, "POST", PATH, {"discard": True, "before": on_screen}, **OPERATOR)
        assert result["summary"] == "2 dead letters of raw discarded"
        assert platform.get("/v1/dead-letters/raw")["pending"] == 1
        assert client.offsets([("raw", 0)], END) == {("raw", 0): 0}
        _, result = call(platform.home, "POST", PATH, {"discard": True, "before": on_screen}, **OPERATOR)
        assert result["summary"] == "0 dead letters of raw discarded"
        assert platform.get("/v1/dead-letters/raw")["pending"] == 1
        assert call(platform.home, "POST", "/api/v1/dead-letters/logs", {}, **OPERATOR)[0] == 403
        assert call(platform.home, "POST", "/api/v1/dead-letters/a b", {}, **OPERATOR)[1]["code"] == "bad_name"
