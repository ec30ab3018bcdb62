"""The endpoints for the stage of a topic's rules (`stage/alarms/rule_stage.py`)."""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import msgspec
from starlette.responses import Response

from headworks.core.alarms.episode_recording import RuleSource
from headworks.errors import Denied, Refused
from headworks.model.alarms import rule_reports
from headworks.model.alarms.controls import AlertControlsChanged
from headworks.model.alarms.rule_reports import RuleReceipt, RuleReport, RuleStatus
from headworks.model.alarms.rules import AlarmReport, KeysToRetire, RuleSpec
from headworks.model.signals.current_values import PATH, RuleStart
from headworks.signals.current_values import rule_start
from headworks.system.alarms.rule_relations import former_alarms
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of, content, unit_of
from headworks.system.stage import memory
from headworks.system.unit_data.unit_data import CallingRun

_decode_reports = msgspec.msgpack.Decoder(list[RuleReport]).decode


@endpoint("POST", rule_reports.PATH, body=bytes)
async def report_rules(context: ApiContext, http: Http) -> Response:
    """Store the status, alarms or exit of several rules, or return their facts, in MessagePack. Each has its token."""
    try:
        reports = _decode_reports(await content(http, rule_reports.BYTES_MAX))
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Refused(f"cannot read the request body: {error}", code="bad_body") from None
    if any(report.wants_facts for report in reports):
        facts = await asyncio.to_thread(memory.load, Path(context.home))
        receipts = [_recall(context, report, facts) for report in reports]
    elif any(report.alarms for report in reports):  # together, so that their episodes share a sync
        receipts = await asyncio.gather(*(_store(context, report) for report in reports))
    else:
        receipts = [await _store(context, report) for report in reports]
    return Response(msgspec.msgpack.encode(receipts), media_type="application/octet-stream")


def _recall(context: ApiContext, report: RuleReport, facts: Mapping[str, dict[str, str]]) -> RuleReceipt:
    with suppress(Denied):
        unit = context.controller.state.unit(context.unit_data.tokens.run_for_token(report.token).instance)
        if unit is not None and unit.stage is not None:
            return RuleReceipt(facts=facts.get(unit.stage.position_name(unit.app, unit.name), {}))
    return RuleReceipt()


async def _store(context: ApiContext, report: RuleReport) -> RuleReceipt:
    """A rejected report does not affect the others."""
    try:
        caller = context.unit_data.tokens.run_for_token(report.token)
        if report.exit_status is not None and caller.run in context.rule_stages:
            context.rule_stages.record_exit(caller.run, report.exit_status)
        if report.exit_status is None and context.unit_data.run_of(caller).ready_at is None:
            context.unit_data.ready(caller)
        has_target = report.status is not None and _store_status(context, caller, report.status)
        if report.alarms is None:
            return RuleReceipt(has_target)
        return RuleReceipt(has_target, await _store_alarms(context, caller, report.alarms))
    except Denied, Refused:
        return RuleReceipt()


def _store_status(context: ApiContext, caller: CallingRun, status: RuleStatus) -> bool:
    unit_data = context.unit_data
    if status.target is None:
        return unit_data.record_rule_counts(caller, status.counts, status.evaluated_s)
    unit_data.record_targets(caller, [status.target])
    unit_data.status(caller, status.line)
    if status.target.fallback:
        context.rule_stages.record_fallback(caller.run)
    return True


def _rule_of(context: ApiContext, caller: CallingRun) -> tuple[RuleSpec, str]:
    """The rule of a run, and its topic."""
    unit = context.controller.state.unit(caller.instance)
    if unit is None or unit.stage is None or unit.stage.rule is None:
        raise Refused("cannot serve the request: this unit is not an alert rule")
    return unit.stage.rule, unit.stage.source


async def _store_alarms(context: ApiContext, caller: CallingRun, report: AlarmReport) -> KeysToRetire:
    name = caller.instance
    source = RuleSource(*_rule_of(context, caller), context.alerts.replication.scope)
    context.alerts.record_details(name, report.alarms)
    is_stored = await context.alerts.record_violations(source, report.violations if source.rule.notifies else ())
    if report.retired:
        await context.alerts.replication.commit([AlertControlsChanged(applied={name: report.retired})])
    controls = context.controller.state.alert_controls
    keys = {id: (key, controls.retirements[id].at) for id, key in controls.retiring(name).items()}
    return KeysToRetire(keys, is_stored)


@endpoint("POST", "/v1/self/stage/alarms", body=AlarmReport)
async def report_alarms(context: ApiContext, http: Http) -> KeysToRetire:
    """Store the alarms of a rule that has been running since 0.6.0, and return the devices that it must retire."""
    return await _store_alarms(context, unit_of(context, http), await body_of(http, AlarmReport))


@endpoint("GET", PATH, query=("devices", "key"))
async def current_values(context: ApiContext, http: Http) -> Response:
    """Get the current values from which the rules on the calling rule's topic start, in MessagePack.

    `key` selects devices by a glob pattern, and `devices=0` omits them.
    """
    episodes = (await context.alerts.current_episodes()).episodes
    state = context.controller.state
    _, topic = _rule_of(context, unit_of(context, http))
    start = RuleStart()
    if http.query_params.get("devices") != "0" and state.spec is not None:
        start = rule_start(context.unit_data.devices, state.spec, topic, http.query_params.get("key", ""))
    retirements = sorted(state.alert_controls.retirements.values(), key=lambda item: item.at)
    start = msgspec.structs.replace(
        start,
        retired_at={item.key: item.at for item in retirements} | start.retired_at,
        former=former_alarms(state, episodes.values(), topic),
    )
    return Response(msgspec.msgpack.encode(start), media_type="application/octet-stream")
