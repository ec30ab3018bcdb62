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
from headworks.system.api.alarms.alerts import author_and_note
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of


class NewRetirement(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/retirements. `key` is a record's key, or the value of a rule's `by`."""

    key: Pattern
    note: str = ""
    by: str = ""


class RetiredDevice(msgspec.Struct, frozen=True):
    """Response of POST /v1/retirements. `alerts` are the device's open alerts that this node knows."""

    key: str
    alerts: list[str]
    unreachable: list[Unreachable]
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
    retirement = Retirement(secrets.token_hex(6), body.key, now, by, note, context.alerts.replication.scope)
    alerts = [id for id in state.alerts if body.key in (split_alarm_id(id)[1], split_device_id(id)[1])]
    return RetiredDevice(
        body.key, alerts, await context.alerts.replication.publish(AlertControlsChanged(retirements=(retirement,)))
    )
