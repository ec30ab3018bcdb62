"""The endpoint that retires a device. Rules learn of it through `rule_reports.py`."""

import secrets

import msgspec

from headworks.errors import Refused
from headworks.foundation.durations import span
from headworks.model.alarms.controls import (
    CONTROLS_MAX,
    RETIREMENT_S,
    AlertControlsChanged,
    Pattern,
    Retirement,
)
from headworks.model.alarms.rules import split_alarm_id
from headworks.model.cluster.merged_response import Unreachable
from headworks.model.signals.devices import split_device_id
from headworks.names import short
from headworks.signals.search import Device, DeviceFilter, select
from headworks.system.api.alarms.alerts import author_and_note
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.forwarding.other_nodes import query_nodes
from headworks.system.api.request_body import body_of
from headworks.system.api.signals.devices import PAGE, Devices


class NewRetirement(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/retirements. `key` is a record's key, or the value of a rule's `by`.

    `last_at` is the time of the device's latest record as the user saw it.
    """

    key: Pattern
    note: str = ""
    by: str = ""
    last_at: float | None = None


class RetiredDevice(msgspec.Struct, frozen=True):
    """Response of POST /v1/retirements. `alerts` are the open alerts that it resolves on this node."""

    key: str
    alerts: list[str]
    unreachable: list[Unreachable]
    warnings: list[str] = []
    schema: str = "hw.retirement/1"


@endpoint("POST", "/v1/retirements", role="operator", body=NewRetirement)
async def retire(context: ApiContext, http: Http) -> RetiredDevice:
    """Remove a device from all rules and from the live values."""
    body = await body_of(http, NewRetirement)
    by, note = await author_and_note(http, body.by, body.note)
    state, now = context.controller.state, context.clock.now().wall
    if sum(now < item.at + RETIREMENT_S for item in state.alert_controls.retirements.values()) >= CONTROLS_MAX:
        text = f"cannot retire more than {CONTROLS_MAX:,} devices in {span(RETIREMENT_S)}"
        raise Refused(text, hint="set `forget_after` in the rules")
    _refuse_if_responding(context, body.key)
    retirement = Retirement(secrets.token_hex(6), body.key, now, by, note, context.alerts.replication.scope)
    polling = [name for name, stage in context.unit_data.devices.stages.items() if body.key in stage.status.faults]
    alerts = [id for id in state.alerts if body.key in (split_alarm_id(id)[1], split_device_id(id)[1])]
    warnings = await _warnings(context, body, has_alerts=bool(alerts))
    warnings += [
        f"{short(name)} keeps reporting the failure of {body.key} until you delete it from the stage's devices "
        "and retire it again"
        for name in polling
    ]
    alerts = [id for id in alerts if split_device_id(id)[0] not in polling]
    unreachable = await context.alerts.replication.publish(AlertControlsChanged(retirements=(retirement,)))
    return RetiredDevice(body.key, alerts, unreachable, warnings)


def _refuse_if_responding(context: ApiContext, key: str) -> None:
    """A polled device would return at once, so its alarms would only lose their acknowledgements."""
    table = context.unit_data.devices
    for device in select(table, DeviceFilter(keys=[key]), slice(PAGE)).devices:
        status = table.stages[device.stage].status
        if device.key == key and device.state == "good" and status.is_exhaustive and not status.reports_changes:
            hint = f"delete it from the devices of {short(device.stage)} first, or silence it"
            raise Refused(f"cannot retire {key}: it still responds to polls", hint=hint, code="responding")


async def _warnings(context: ApiContext, body: NewRetirement, *, has_alerts: bool) -> list[str]:
    """Whether the device has sent a record that the user has not seen, or has not returned since a retirement."""
    retirements = context.controller.state.alert_controls.retirements.values()
    previous = max((item for item in retirements if item.key == body.key), key=lambda item: item.at, default=None)
    if previous is None and body.last_at is None:
        return []
    devices = await _devices_with_key(context, body.key)
    sent_at = [device.at for device in devices if device.state != "disconnected"]
    if body.last_at is not None and any(at > body.last_at for at in sent_at):
        return [f"{body.key} has sent a record in the meantime, and returns with its next one"]
    if previous is not None and not (devices or has_alerts):
        age_s = max(0.0, context.clock.now().wall - previous.at)
        return [f"{body.key} was already retired by {previous.by} {span(age_s)} ago"]
    return []


async def _devices_with_key(context: ApiContext, key: str) -> list[Device]:
    queries = {node: [("key", key)] for node in context.nodes.peers.managed}
    responses = await query_nodes(context, "/v1/devices", queries, Devices)
    devices = select(context.unit_data.devices, DeviceFilter(keys=[key]), slice(PAGE)).devices
    devices += [device for response in responses.found.values() for device in response.devices]
    return [device for device in devices if device.key == key]
