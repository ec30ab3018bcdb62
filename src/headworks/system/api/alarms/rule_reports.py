"""The endpoint to which the stage of a rule reports (`stage/alarms/alarm_reports.py`)."""

from __future__ import annotations

from headworks.core.alarms.episode_recording import RuleSource
from headworks.errors import Refused
from headworks.model.alarms.controls import (
    AlertControlsChanged,
)
from headworks.model.alarms.rules import AlarmReport, KeysToRetire
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of, unit_of


@endpoint("POST", "/v1/self/stage/alarms", body=AlarmReport)
async def report_alarms(context: ApiContext, http: Http) -> KeysToRetire:
    """Store the alarms of the calling rule, and return the devices that it must retire."""
    name = unit_of(context, http).instance
    unit = context.controller.state.unit(name)
    if unit is None or unit.stage is None or unit.stage.rule is None:
        raise Refused("cannot accept alarms from a unit that is not an alert rule")
    report = await body_of(http, AlarmReport)
    context.alerts.record_details(name, report.alarms)
    source = RuleSource(unit.stage.rule, unit.stage.source, context.alerts.replication.scope)
    is_stored = await context.alerts.record_violations(source, report.violations if source.rule.notifies else ())
    if report.retired:
        await context.alerts.replication.commit([AlertControlsChanged(applied={name: report.retired})])
    controls = context.controller.state.alert_controls
    keys = {id: (key, controls.retirements[id].at) for id, key in controls.retiring(name).items()}
    return KeysToRetire(keys, is_stored)
