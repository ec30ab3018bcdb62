"""Notifications: the messages that wait for each destination of `alerts.to`, and what servers tell each other.

The decisions are in `core/alarms/notifications.py`.
"""

import hashlib
from typing import Literal

from msgspec import Struct, field

from headworks.model.alarms.alerts import Alert
from headworks.model.specs import AlertSettings

NoticeKind = Literal["AlertRaised", "AlertRepeated", "AlertSolved"]
DESTINATIONS_FILE = "alerts.destinations"  # `StoredDeclarations`, beside the definitions of replicated services


class Notice(Struct, frozen=True):
    """One change of one alert."""

    kind: NoticeKind
    alert: Alert
    text: str
    at: float

    @property
    def id(self) -> str:
        """The ID of the alert's condition."""
        return self.alert.problem.about

    @property
    def is_recurrence(self) -> bool:
        """Whether it reports a further violation of an open alert."""
        return self.kind == "AlertRepeated" and self.alert.is_recurrence


class Receipt(Struct, frozen=True, order=True):
    """The last notice about a cluster-wide alert that any server has delivered. The highest `sequence` wins."""

    sequence: int
    at: float
    is_open: bool
    occurrence: int = 0  # the serial of the violation that it has reported


class Outbox(Struct):
    """The state of one destination. `announced`: the open alerts whose notices are queued or were delivered."""

    announced: dict[str, Alert] = field(default_factory=dict)
    queue: list[Notice] = field(default_factory=list)
    receipts: dict[str, Receipt] = field(default_factory=dict)
    origin: str = ""  # identifies a standalone platform to a pager, even after it or its host is renamed


class PeerOutbox(Struct, frozen=True):
    """Response of GET /v1/notifications/{destination}: another server's view of the cluster-wide alerts."""

    is_sending: bool = False
    receipts: dict[str, Receipt] = {}
    open: list[str] = []
    resolving: list[str] = []  # solved, but the notice is still queued
    acknowledged: list[str] = []
    schema: str = "hw.notifications.outbox/1"


class Declaration(Struct, frozen=True):
    """The `alerts:` of one server; without destinations, it withdraws the previous one. The highest `serial` wins."""

    serial: int
    settings: AlertSettings
    console_url: str = ""


Declarations = dict[str, Declaration]  # by server


class StoredDeclarations(Struct, frozen=True):
    """A server's copy of all declarations."""

    authority: str = ""  # identifies the cluster
    declarations: Declarations = {}
    has_declared: bool = False  # the declaration under this server's name was made by this home


def destination_id(url: str) -> str:
    """Identifies a destination across nodes by its URL as written, without revealing it."""
    return hashlib.blake2b(url.encode(), digest_size=6).hexdigest()


def destination_ids(settings: AlertSettings) -> list[str]:
    """The IDs of all configured destinations."""
    return [destination_id(url) for url in settings.to]
