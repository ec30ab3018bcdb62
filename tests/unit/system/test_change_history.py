"""The change history of a platform: its bounds, its failures, and what each grant may read."""

import time
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest

from headworks.client import Client
from headworks.client.changes import record_change
from headworks.foundation.redact import MARK, Redactor, digest_of
from headworks.home import Layout
from headworks.host.pending_changes import PendingChange
from headworks.model.changes import ChangeRecord, SettingChange
from headworks.system.changes import recorder
from headworks.system.changes.entries import PLAN_BYTES_MAX, event_of
from support.platform import Platform, running_in_process, task
from support.waiting import wait_for


@pytest.fixture
def platform() -> Iterator[Platform]:
    with running_in_process() as platform:
        yield platform


def changes(platform: Platform, query: str = "", grant: str = "") -> list[Any]:
    return [event["data"] for event in platform.get(f"{grant}/v1/events?changes=1&{query}")["events"]]


def granted(platform: Platform, name: str, role: str, app: str | None = None) -> str:
    """The path prefix of a new grant."""
    _, response = platform.call("POST", "/v1/access", {"name": name, "role": role, "app": app, "token": True})
    return f"/as/{digest_of(response['token'])}"


def test_grants_are_named_and_read_only_their_part(platform: Platform) -> None:
    job = task("job", ["true"], env={"COLOUR": "mauve"})
    platform.apply(job, msgspec.structs.replace(job, app="shop"))
    developer, viewer = granted(platform, "dev", "operator", "shop"), granted(platform, "vic", "viewer")
    for grant, target in ((developer, "job"), (viewer, "main/job"), ("", "main/job")):
        platform.call("POST", f"{grant}/v1/requests?by=eve", {"verb": "hold", "targets": [target], "by": "ann"})
    assert [(change["by"], change["outcome"]) for change in changes(platform)[-3:]] == [
        ("dev (console)", "accepted"), ("vic (console)", "refused"), ("ann", "accepted")
    ]  # fmt: skip
    assert [change["subjects"] for change in changes(platform, "app=main", developer)] == [["shop/job"]]
    assert [change["action"] for change in changes(platform, "by=dev")] == ["hold"]
    assert [change["action"] for change in changes(platform, "subject=dev")] == ["access add"]
    assert "mauve" in str(changes(platform)) and "COLOUR" in str(changes(platform, "", viewer))
    assert "mauve" not in str(changes(platform, "", viewer))


def test_a_failed_request_gets_a_second_entry_and_a_retry_none(platform: Platform) -> None:
    platform.apply(task("job", ["false"]))
    for query in ("?check=1", "", ""):
        platform.call("POST", f"/v1/requests{query}", {"verb": "run", "targets": ["job"], "id": "once"})
    platform.get("/v1/requests/once?wait=60")
    platform.call("POST", "/v1/archives", {})
    assert [change["outcome"] for change in changes(platform, "subject=run")] == ["accepted", "failed"]


def test_routine_changes_are_limited_and_others_are_not(platform: Platform, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recorder, "ROUTINE_MAX", 2)
    for number in range(4):
        platform.call("PUT", "/v1/values", {"level": number})
        platform.call("DELETE", "/v1/apps/none")
        platform.call("PUT", "/v1/secrets/key", {"value": f"zqx-{number}"})
    monkeypatch.setenv("HEADWORKS_RUN", "main/job#7")
    Client(platform.home).call("PUT", "/v1/values", {"own": 1})
    counts = [len(changes(platform, f"subject={name}")) for name in ("level", "none", "key", "own")]
    assert counts == [2, 2, 4, 0] and "zqx" not in str(changes(platform))
    assert "further writes of data are not recorded" in changes(platform, "subject=level")[-1]["details"]


def test_a_killed_command_is_recorded_and_a_damaged_file_skipped(platform: Platform) -> None:
    pending = PendingChange(platform.home)
    pending.begin({"id": "1", "at": time.time(), "by": "ann", "action": "topic rm", "outcome": "interrupted"})
    for number, content in enumerate((b'{"id"', b"\xff\0", b"[]", b"[" * 100_000)):
        (platform.home / Layout.PENDING_CHANGES / f"0{number}.json").write_bytes(content)
    assert not changes(platform)
    pending.unlock()
    record_change(platform.home, "topic rm", ["caf\udce9"])
    assert [change["outcome"] for change in changes(platform)] == ["interrupted", "done"]
    assert not list((platform.home / Layout.PENDING_CHANGES).iterdir())


def test_an_unwritable_journal_is_a_condition_and_loses_nothing(platform: Platform) -> None:
    (platform.home / Layout.CHANGES).touch()
    assert platform.call("PUT", "/v1/secrets/key", {"value": "zqx-1"})[0] == 200
    assert "cannot write the change history" in str(platform.get("/v1/problems"))
    (platform.home / Layout.CHANGES).unlink()
    wait_for(lambda: "change history" not in str(platform.get("/v1/problems")), "the retry")
    assert [change["action"] for change in changes(platform)] == ["secret set"]


def test_a_huge_plan_keeps_its_risks_and_differences() -> None:
    plan = [SettingChange(f"key{number}", "x" * 9000 + "old", "x" * 9000 + "new") for number in range(200)]
    plan.append(SettingChange("backup", "declared", None, risk="protection"))
    event = event_of(ChangeRecord("1", 0, "ann", "apply", "done", plan=plan), Redactor(()))
    kept = event.data["plan"]
    assert kept[0]["key"] == "backup" and kept[1]["new"].endswith("xnew")
    assert len(kept) + event.data["omitted"] == 201 and len(msgspec.json.encode(event)) < PLAN_BYTES_MAX + 1000


def test_notes_and_errors_are_redacted() -> None:
    record = ChangeRecord("1", 0, "ann", "alert ack", "failed", ["rule:hot:zqx%201"], "note=zqx 1", "db://u:zqx2@host")
    text = msgspec.json.encode(event_of(record, Redactor(["zqx 1"]))).decode()
    assert "zqx" not in text and MARK in text
