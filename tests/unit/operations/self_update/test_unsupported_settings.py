"""A rollback of Headworks warns about the stored settings that the older version lacks."""

from contextlib import AsyncExitStack
from pathlib import Path

from headworks.core.turn import step
from headworks.model.events import ConfigApplied
from headworks.operations.self_update.unsupported_settings import rollback_warnings
from headworks.system.assemble import assemble
from support.config import loaded_from
from support.store import asynchronous

CONFIGURATION = """
version: 1
platform: plant
zone: Europe/Berlin
alerts: {heartbeat_every: 5m}
topics: {raw: {}, good: {}}
stages:
  copy: {from: raw, to: good, own_process: true, format: text}
services:
  web: {command: [serve, $PORT], proxy: {listen: 8000, path: /api}}
""" + "".join(f"  s{number}: {{command: [serve], incident_log: corrupt}}\n" for number in range(7))


@asynchronous
async def test_warnings_name_the_keys_and_their_units(tmp_path: Path) -> None:
    event = ConfigApplied(loaded_from(tmp_path, CONFIGURATION).spec)
    async with AsyncExitStack() as parts:
        context = await assemble(tmp_path, parts)
        await context.state_store.commit(step(context.controller.state, [event], context.clock.now()))
    assert "\n".join(rollback_warnings(tmp_path, "0.2.0")).splitlines() == [
        "Headworks 0.2.0 cannot open the home with these settings, even in a retained release:",
        "  fields or format on a source other than Modbus (main/copy)",
        "  proxy.path (main/web)",
        "Headworks 0.2.0 ignores these settings:",
        "  alerts.heartbeat_every (the platform)",
        "  incident_log (main/s0, main/s1, main/s2, main/s3, main/s4 and 2 more)",
        "  own_process (main/copy)",
    ]
    assert "  proxy (main/web)" in rollback_warnings(tmp_path, "0.1.0")[0]
    for version in ("0.3.0", "0.3.0-2", "0.10.0"):
        assert rollback_warnings(tmp_path, version) == []


def test_a_home_without_a_store_has_no_warnings(tmp_path: Path) -> None:
    assert rollback_warnings(tmp_path, "0.2.0") == []
