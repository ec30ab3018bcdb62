"""The endpoint to which the stage of a rule reports (`stage/alarms/alarm_reports.py`)."""

import msgspec
from starlette.responses import Response

from headworks.core.alarms.episode_recording import RuleSource
from headworks.errors import Refused
from headworks.model.alarms.controls import (
    AlertControlsChanged,
)
from headworks.model.alarms.rules import AlarmReport, KeysToRetire, split_alarm_id
from headworks.model.signals.current_values import PATH, RuleStart
from headworks.signals.current_values import rule_start
from headworks.system.alarms.rule_relations import former_alerts, former_recoveries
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


@endpoint("GET", PATH, query=("devices",))
async def current_values(context: ApiContext, http: Http) -> Response:
    """Get the current values from which the calling rule starts, in MessagePack.

    `devices=0` omits them.
    """
    episodes = (await context.alerts.current_episodes()).episodes
    state = context.controller.state
    unit = state.unit(unit_of(context, http).instance)
    if state.spec is None or unit is None or unit.stage is None or (rule := unit.stage.rule) is None:
        raise Refused("cannot return current values to a unit that is not an alert rule")
    start, basis = RuleStart(), rule.basis(unit.stage.source)
    if http.query_params.get("devices") != "0":
        start = rule_start(context.unit_data.devices, state.spec, unit.stage.source, rule.key)
    retirements = sorted(state.alert_controls.retirements.values(), key=lambda item: item.at)
    start = msgspec.structs.replace(
        start,
        retired_at={item.key: item.at for item in retirements} | start.retired_at,
        inherited=frozenset(split_alarm_id(id)[1] for id in former_alerts(state, basis)),
        reported_until=former_recoveries(state, episodes.values(), basis),
    )
    return Response(msgspec.msgpack.encode(start), media_type="application/octet-stream")
