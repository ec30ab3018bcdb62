"""Notifications over HTTP: the test message, and the coordination between servers."""

import msgspec

from headworks.errors import Refused
from headworks.model.alarms.notifications import PeerOutbox
from headworks.system.alarms.cluster_destinations import DestinationExchange
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of


class DeliveryResult(msgspec.Struct, frozen=True):
    """The outcome for one entry of `alerts.to`, counted from 1. `error` is empty after a success."""

    number: int
    error: str = ""
    hint: str = ""


class NotificationTest(msgspec.Struct, frozen=True):
    """Response of POST /v1/notifications/test."""

    destinations: list[DeliveryResult]
    schema: str = "hw.notifications.test/1"


@endpoint("POST", "/v1/notifications/test", role="admin")
async def send_test(context: ApiContext, http: Http) -> NotificationTest:
    """Send a test alert to every destination of `alerts.to`."""
    if not (errors := await context.notifier.test()):
        hint = "add `alerts: {to: URL}` to platform.yaml, and run `hw apply`"
        raise Refused("cannot send a test alert: no destination is configured", hint=hint)
    return NotificationTest(
        [
            DeliveryResult(number) if error is None else DeliveryResult(number, error.message, error.hint)
            for number, error in enumerate(errors, 1)
        ]
    )


@endpoint("GET", "/v1/notifications/{destination}", role="admin", nodes=True)
async def outbox(context: ApiContext, http: Http) -> PeerOutbox:
    """Get the cluster-wide alerts that this server has delivered to a destination."""
    return context.notifier.describe(http.path_params["destination"])


@endpoint("POST", "/v1/nodes/notifications", role="admin", body=DestinationExchange, nodes=True)
async def exchange_destinations(context: ApiContext, http: Http) -> DestinationExchange:
    """Exchange the alert destinations between servers."""
    return await context.notifier.cluster.respond(await body_of(http, DestinationExchange))
