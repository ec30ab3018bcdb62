"""A request with an `Idempotency-Key` acts once, and one with `Headworks-Seen-At` yields to a newer change."""

import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import quote

import pytest

from headworks.client import Client
from headworks.client.changes import record_change
from headworks.client.grant import acting_as, proxy_user
from headworks.home import Layout
from headworks.model.changes import ChangeRecord
from headworks.system.api.events import repetitions
from headworks.system.changes.conflicts import intervening
from support.platform import Platform, running_in_process, task

NOTE = {"since": 1000, "devices": [{"topic": "readings", "key": "oven"}], "text": "door open"}


@pytest.fixture
def platform() -> Iterator[Platform]:
    with running_in_process() as platform:
        yield platform


def post(
    platform: Platform, path: str, body: Any, key: str = "", *, seen_at: object = "", user: str = "ann operator"
) -> tuple[int, Any]:
    headers = {"Idempotency-Key": key, "Headworks-Seen-At": str(seen_at)}
    with acting_as(proxy_user(*user.split())):
        status, response = Client(platform.home).exchange("POST", path, json.dumps(body).encode(), headers=headers)
    return status, json.loads(response)


def notes(platform: Platform) -> list[str]:
    devices = quote(json.dumps(NOTE["devices"]))
    return [note["text"] for note in platform.get(f"/v1/annotations?since=0&devices={devices}")["notes"]]


def test_concurrent_and_later_repetitions_get_the_first_response(platform: Platform) -> None:
    with ThreadPoolExecutor() as pool:
        responses = list(pool.map(lambda _: post(platform, "/v1/notes", NOTE, "k1"), range(4)))
    assert responses == [post(platform, "/v1/notes", NOTE, "k1")] * 4 and responses[0][0] < 300
    assert notes(platform) == ["door open"]
    assert len(platform.get("/v1/events?changes=1&by=ann")["events"]) == 1


def test_a_key_belongs_to_one_caller_and_one_input(platform: Platform) -> None:
    post(platform, "/v1/notes", NOTE, "k1")
    assert post(platform, "/v1/notes", NOTE | {"text": "other"}, "k1")[1]["code"] == "key_reused"
    assert post(platform, "/v1/notes?x=1", NOTE, "k1")[1]["code"] == "key_reused"
    assert post(platform, "/v1/notes", NOTE, "k1", user="ann viewer")[0] >= 400
    assert post(platform, "/v1/notes", NOTE, "k 1")[1]["code"] == "bad_id"
    assert notes(platform) == ["door open"]
    post(platform, "/v1/notes", NOTE, "k1", user="bob operator")
    post(platform, "/v1/notes", NOTE, "k2")
    post(platform, "/v1/notes", NOTE)
    post(platform, "/v1/notes", NOTE)
    assert len(notes(platform)) == 5


def test_a_refused_request_can_be_corrected(platform: Platform) -> None:
    assert post(platform, "/v1/notes", NOTE | {"devices": 7}, "k1")[0] == 400
    assert post(platform, "/v1/notes", NOTE, "k1")[0] < 300
    assert notes(platform) == ["door open"]


def test_the_history_prevents_a_repetition_whose_response_is_gone(
    platform: Platform, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(repetitions, "RESPONSES_MAX", 2)
    for key in ("k1", "k2", "k3"):
        post(platform, "/v1/notes", NOTE, key)
    assert post(platform, "/v1/notes", NOTE, "k2")[0] < 300
    assert post(platform, "/v1/notes", NOTE, "k1")[1]["code"] == "already_done"
    assert len(notes(platform)) == 3


def test_a_request_that_a_crash_has_interrupted_is_not_repeated(platform: Platform) -> None:
    platform.apply(task("job", ["true"]))
    (pending := platform.home / Layout.PENDING_CHANGES).mkdir(exist_ok=True)
    record = {"id": "1", "at": 1.0, "by": "ann (console)", "action": "note add", "outcome": "interrupted", "key": "k1"}
    (pending / "1.json").write_text(json.dumps(record))
    assert post(platform, "/v1/notes", NOTE, "k1")[1]["code"] == "interrupted"
    assert notes(platform) == []
    assert post(platform, "/v1/requests", {"id": "r1", "verb": "run", "targets": ["job"]}, "k1")[0] == 202


def test_a_change_since_the_page_was_seen_is_reported_once(platform: Platform) -> None:
    platform.apply(task("job", ["true"]))
    run, seen_at = {"verb": "run", "targets": ["main/job"]}, time.time()
    post(platform, "/v1/requests", run, user="bob operator")
    status, error = post(platform, "/v1/requests", run, "k1", seen_at=seen_at)
    assert status == 409 and "bob (console) has acted first, with `run job`" in error["message"]
    assert post(platform, "/v1/requests", run, "k2", seen_at=seen_at, user="vic viewer")[1]["code"] == "viewer"
    assert post(platform, "/v1/requests", run, "k1", seen_at="today")[0] == 400
    assert post(platform, "/v1/requests", run, "k1", seen_at=error["detail"]["seen_at"])[0] == 202


def test_a_command_that_bypasses_the_api_counts_too(platform: Platform) -> None:
    seen_at = time.time()
    record_change(platform.home, "group reset", ["reader"])
    _, error = post(platform, "/v1/groups/reader/offsets", {"topic": "raw", "offsets": {}}, seen_at=seen_at)
    assert error["code"] == "changed_meanwhile"


def change(text: str, at: float = 2.0, outcome: Any = "done", key: str = "") -> ChangeRecord:
    action, _, subjects = text.partition(": ")
    return ChangeRecord(text, at, "bob", action, outcome, subjects.split(), key=key)


@pytest.mark.parametrize(
    ("mine", "other", "is_conflict"),
    [
        ("restart: main/web@one", change("stop: main/db main/web"), True),
        ("restart: main/web", change("stop: main/web", outcome="interrupted"), True),
        ("restart: main/web", change("stop: main/web", at=1.0), False),
        ("restart: main/web", change("stop: main/web", outcome="refused"), False),
        ("restart: main/web", change("stop: main/web", outcome="failed"), False),
        ("restart: main/web", change("stop: main/web", key="mine"), False),
        ("restart: main/web", change("stop: main/web", key="other"), True),
        ("restart: main/web", change("stop: main/db"), False),
        ("restart: main/web", change("alert ack: main/web"), False),
        ("alert ack: main/web", change("alert silence: main/web"), True),
        ("alert ack: e1", change("alert note: e1"), False),
        ("alert note: e1", change("alert ack: e1"), False),
        ("pause", change("pause: main/job"), True),
        ("pause", change("run: main/job"), False),
    ],
)
def test_which_changes_conflict(mine: str, other: ChangeRecord, is_conflict: bool) -> None:
    assert (intervening(change(mine, key="mine"), 1.0, [other]) is other) == is_conflict


def test_the_latest_of_several_conflicts_is_reported() -> None:
    mine, latest = change("start: web", at=9.0), change("hold: web", at=3.0)
    assert intervening(mine, 1.0, [change("stop: web"), latest, change("stop: web"), mine]) is latest
