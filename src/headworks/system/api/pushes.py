"""Pushes: what the platform tells running units. How they are kept: `system/unit_data/pushes.py`."""

from __future__ import annotations

import asyncio
import secrets
from functools import partial
from typing import Any

import msgspec

from headworks import names
from headworks.errors import Conflict, Refused
from headworks.host.output.files import was_unit
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.long_poll import long_poll
from headworks.system.api.request_body import body_of, caller_of, is_set, number, unit_of
from headworks.system.unit_data.pushes import Push, Sent

KIND_MAX = 40
DATA_BYTES_MAX = 32 * 1024


class NewPush(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/pushes."""

    targets: list[str]
    kind: str
    data: dict[str, Any] = {}


class PushSent(msgspec.Struct, frozen=True):
    """A push and the run that it goes to."""

    run: str
    push: Push


class PushesSent(msgspec.Struct, frozen=True):
    """Answer of POST /v1/pushes."""

    sent: list[PushSent]
    schema: str = "hw.pushes-sent/1"


class PushList(msgspec.Struct, frozen=True):
    """Answer of GET /v1/self/pushes. `next`: give it as `after` for what follows."""

    pushes: list[Push]
    next: int
    schema: str = "hw.pushes/1"


@endpoint("POST", "/v1/pushes", query=("check",), body=NewPush, anywhere=True)
async def push(context: ApiContext, http: Http) -> PushesSent:
    """Tell running units something; `check=1`: only whether they run.

    They are told also when they are away just now.
    """
    body = await body_of(http, NewPush, DATA_BYTES_MAX)
    state = context.controller.state
    if not 0 < len(body.kind) <= KIND_MAX or not body.targets:
        raise Refused(f"cannot push that: `targets` names units, `kind` has 1 to {KIND_MAX} characters")
    names.refuse_runs("push to", body.targets)
    found = names.resolve_all(body.targets, state.instances, partial(was_unit, context.home))
    instances = [state.instances[name] for name in found]
    runs = [instance.run.id for instance in instances if instance.run is not None]
    if not runs:
        raise Conflict("cannot push anything: none of them runs", code="not_running")
    if is_set(http, "check"):
        return PushesSent([])
    id, sent = secrets.token_hex(6), Sent(body.kind, context.clock.now().wall, body.data, await caller_of(http))
    given = await asyncio.gather(*(context.unit_data.pushes.send(run, id, sent) for run in runs))
    return PushesSent([PushSent(run, one) for run, one in zip(runs, given, strict=True)])


@endpoint("GET", "/v1/self/pushes", numbers=("after", "wait"))
async def pushes(context: ApiContext, http: Http) -> PushList:
    """What you are told, behind number `after`; `wait`: for the first."""
    me, after = unit_of(context, http), int(number(http, "after", 0, 2**62))

    async def poll() -> PushList:
        run = context.unit_data.run_of(me)
        found = context.unit_data.pushes.after(context.controller.state, run, after, context.clock.now())
        return PushList(found, found[-1].seq if found else after)

    return await long_poll(
        context, http, lambda: context.unit_data.pushes.changed(me.run), poll, lambda answer: answer.pushes
    )
