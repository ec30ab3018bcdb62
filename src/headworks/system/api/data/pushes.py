"""Endpoints for sending messages to running units. `system/unit_data/pushes.py` stores them."""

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
    """A push and its recipient."""

    run: str
    push: Push


class PushesSent(msgspec.Struct, frozen=True):
    """Response of POST /v1/pushes."""

    sent: list[PushSent]
    schema: str = "hw.pushes-sent/1"


class PushList(msgspec.Struct, frozen=True):
    """Response of GET /v1/self/pushes. Pass `next` as `after` to continue."""

    pushes: list[Push]
    next: int
    schema: str = "hw.pushes/1"


@endpoint("POST", "/v1/pushes", role="admin", query=("check",), body=NewPush, anywhere=True)
async def push(context: ApiContext, http: Http) -> PushesSent:
    """Send a message to running units; `check=1` only checks that they are running.

    Units that are currently disconnected receive it later.
    """
    body = await body_of(http, NewPush, DATA_BYTES_MAX)
    state = context.controller.state
    if not 0 < len(body.kind) <= KIND_MAX or not body.targets:
        raise Refused(
            f"cannot send the message: `targets` must list units, and `kind` must have 1 to {KIND_MAX} characters"
        )
    names.refuse_runs("send to", body.targets)
    matches = names.resolve_all(body.targets, state.instances, partial(was_unit, context.home))
    instances = [state.instances[name] for name in matches]
    runs = [instance.run.id for instance in instances if instance.run is not None]
    if not runs:
        raise Conflict("cannot send the message: none of the target units is running", code="not_running")
    if is_set(http, "check"):
        return PushesSent([])
    id, sent = secrets.token_hex(6), Sent(body.kind, context.clock.now().wall, body.data, await caller_of(http))
    stored = await asyncio.gather(*(context.unit_data.pushes.send(run, id, sent) for run in runs))
    return PushesSent([PushSent(run, message) for run, message in zip(runs, stored, strict=True)])


@endpoint("GET", "/v1/self/pushes", numbers=("after", "wait"))
async def pushes(context: ApiContext, http: Http) -> PushList:
    """Read the calling run's messages following the number `after`; `wait` enables long polling."""
    caller, after = unit_of(context, http), int(number(http, "after", 0, 2**62))

    async def poll() -> PushList:
        run = context.unit_data.run_of(caller)
        pending = context.unit_data.pushes.after(context.controller.state, run, after, context.clock.now())
        return PushList(pending, pending[-1].seq if pending else after)

    return await long_poll(
        context, http, lambda: context.unit_data.pushes.changed(caller.run), poll, lambda response: response.pushes
    )
