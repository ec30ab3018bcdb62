"""An incident reaches the next system process through the log if its stage exits during an outage."""

import asyncio
from types import SimpleNamespace

from headworks.config.known_secrets import KnownSecrets
from headworks.home import Layout
from headworks.host.output.files import directory_of
from headworks.host.output.lines import Line, pack_lines
from headworks.model.health.conditions import ConditionRegistry
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.stage.specs import StageSpec
from headworks.stage import incidents
from headworks.stage.run_context import PendingIncidents, current_run
from headworks.streams.log.journal import Journal
from headworks.system.health.sources.logged_incidents import LoggedIncidents
from headworks.system.stage.incidents import StageIncidents

NAME = "main/copy"
STAGE = UnitSpec("main", "copy", "service", ("x",), "/", stage=StageSpec("raw", ("good",)), incident_log="overflow")


async def acknowledged_after_start(home):
    stored = StageIncidents(home, ConditionRegistry())
    context = SimpleNamespace(
        home=home,
        clock=SimpleNamespace(now=lambda: SimpleNamespace(wall=1000.0, steady=0.0)),
        controller=SimpleNamespace(state=SimpleNamespace(spec=PlatformSpec("p", {NAME: STAGE}), instances={NAME})),
        unit_data=SimpleNamespace(incidents=stored),
    )
    await LoggedIncidents(context, KnownSecrets(home, list)).search()
    return [incident.text for incident in await stored.acknowledge(NAME)]


def test_an_unsent_incident_is_recorded_once(tmp_path, monkeypatch, caplog):
    monkeypatch.setenv("HEADWORKS_SOCKET", str(tmp_path / "missing"))
    monkeypatch.setenv("HEADWORKS_TOKEN", "token")
    monkeypatch.setattr(current_run(), "incidents", PendingIncidents())
    incidents.report("3 records were deleted")
    incidents.flush()
    (tmp_path / Layout.SYSTEM_FOLDER).mkdir(parents=True)
    with Journal.open(directory_of(tmp_path, NAME) / "log") as journal:
        lines = [b"overflow", *map(str.encode, caplog.messages)]
        journal.append_packed(pack_lines(Line(f"{NAME}#1", "stderr", 5.0, b""), lines, {}), durable=False)
    assert asyncio.run(acknowledged_after_start(tmp_path)) == ['its log reports "overflow"', "3 records were deleted"]
    assert not asyncio.run(acknowledged_after_start(tmp_path))
