"""A new stage sends a topic's old records to an MQTT broker or a URL only if its file says so."""

from contextlib import nullcontext
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from headworks.config import load
from headworks.errors import Refused
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.stage.specs import StageSpec
from headworks.system.requests import old_records
from headworks.system.requests.old_records import check_old_records
from support.cli import site
from support.receivers import http_server
from support.waiting import wait_for

URL, HUB = "http://erp/in", "mqtt://hub/lamp"


def units(*stages: StageSpec | None, name: str = "lamps") -> dict[str, UnitSpec]:
    return {f"main/{name}": UnitSpec("main", name, "service", (), "/", stage=stage) for stage in stages if stage}


@pytest.mark.parametrize(
    ("old", "new", "is_refused"),
    [
        (None, StageSpec("full", (URL,)), True),
        (None, StageSpec("full", ("other", HUB)), True),
        (None, StageSpec("kafka://elsewhere:9092/empty", (HUB,)), True),
        (None, StageSpec("empty", (URL,)), False),
        (None, StageSpec("full", ("other",)), False),
        (None, StageSpec("full", (f"{URL}#max_age=10s", f"{HUB}?max_age=10s")), False),
        (None, StageSpec("full", (URL,), start="newest"), False),
        (None, StageSpec("full", (URL,), is_start_explicit=True), False),
        (StageSpec("full", (HUB,)), StageSpec("full", (f"{HUB}?qos=0",)), False),
        (StageSpec("full", (HUB,)), StageSpec("full", (f"{HUB}/2",)), True),
        (StageSpec("full", (HUB,)), StageSpec("full", (HUB, URL)), True),
        (StageSpec("full", (HUB,)), StageSpec("full", ("mqtt://other/lamp",)), True),
        (StageSpec("empty", (HUB,)), StageSpec("full", (HUB,)), True),
        (StageSpec("empty", (HUB,), wiring={"before": "full"}), StageSpec("full", (HUB,)), False),
        (StageSpec("empty", (HUB,)), StageSpec("full", (HUB,), wiring={"before": "empty"}), False),
    ],
)
def test_only_a_new_route_without_a_decision_is_refused(
    monkeypatch: pytest.MonkeyPatch, old: StageSpec | None, new: StageSpec, is_refused: bool
) -> None:
    monkeypatch.setattr(old_records, "_has_records", lambda _home, _platform, topic: topic == "full")
    try:
        check_old_records(Path(), PlatformSpec("test", {}), units(old), units(new))
    except Refused as error:
        assert is_refused and error.code == "old_records"
    else:
        assert not is_refused


def test_a_stage_that_is_added_to_a_running_plant_sends_no_old_command() -> None:
    with http_server() as lamp, site() as here:
        path = here.folder / "platform.yaml"
        start = "version: 2\nplatform: plant\ntopics: {power: {}}\n"
        path.write_text(start)
        here.hw("up", str(here.folder), "--wait").good()
        old = here.root / "old.csv"
        old.write_text(f"time,state\n{datetime.now(UTC) - timedelta(hours=3):%Y-%m-%dT%H:%M:%SZ},OLD\n")
        here.hw("topic", "produce", "power", "--csv", str(old)).good()

        path.write_text(f"{start}stages:\n  lamps: {{from: power, to: '{lamp.url}'}}\n")
        app = here.root / "app"
        app.mkdir()
        (app / "app.yaml").write_text(f"version: 2\napp: hall\nstages:\n  lamps: {{from: power, to: '{lamp.url}'}}\n")
        for command in (
            ("plan", here.folder),
            ("apply", here.folder),
            ("deploy", app),
            ("down",),
            ("up", here.folder, "-d"),
        ):
            done = here.hw(*map(str, command))
            assert command == ("down",) or (done.code and "may be old commands" in done.out + done.err), command

        path.write_text(f"{start}stages:\n  lamps: {{from: power, to: '{lamp.url}#max_age=1h'}}\n")
        here.hw("up", str(here.folder), "--wait").good()
        here.hw("topic", "produce", "power", '{"state": "ON"}').good()
        wait_for(lambda: "2 received = 1 delivered + 1 expired" in here.hw("why", "lamps").out, "the counts")
        wait_for(lambda: "records beyond `max_age` were not sent" in here.hw("status").out, "the warning")
        assert [post.body for post in lamp.posts] == [{"state": "ON"}]


def test_a_provisioned_broker_is_checked_too(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(old_records, "_has_records", lambda *_: True)
    text = "version: 2\nplatform: p\ntopics: {power: {}}\nservices: {hub: {use: mosquitto}}\nstages:\n  lamps: "
    for settings, is_refused in (("", True), (", start: oldest", False)):
        (tmp_path / "platform.yaml").write_text(f"{text}{{from: power, to: 'service:hub/cmnd/lamp'{settings}}}\n")
        spec = load(tmp_path).spec
        with pytest.raises(Refused) if is_refused else nullcontext():
            check_old_records(tmp_path, spec, {}, spec.units)


def test_max_age_in_the_query_of_a_url_is_refused(tmp_path: Path) -> None:
    text = "version: 2\nplatform: p\ntopics: {power: {}}\nstages:\n  lamps: {from: power, to: 'http://erp/in?max_age=5s'}\n"
    (tmp_path / "platform.yaml").write_text(text)
    with pytest.raises(Refused) as raised:
        load(tmp_path)
    assert "`max_age` is in the query" in str(raised.value.to_dict())
