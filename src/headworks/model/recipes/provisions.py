"""Provisioned services and their clients, as stored in `UnitSpec`. Read next: `bindings.py`."""

import hashlib
import re

from msgspec import Struct

ACCOUNT_NAME_MAX = 48  # leaves room for a prefix within the identifier limits of common servers
REPLICATED = "*"  # the `node` of a replicated service
# Placeholders in the templates of a `Provision`, by recipe variable.
PLACEHOLDERS = {"username": "<username>", "password": "<password>", "namespace": "<namespace>"}
FIELD = re.compile(r"<([\w-]+)\.([a-z]+)>", re.ASCII)  # `${db.host}` in `Binding.templates`
_URL = re.compile(r"[a-z]+://(?:(?P<username>[^:@/]+):(?P<password>[^@/]+)@)?"
                  r"(?:[^/,]+,[^/]+|(?P<host>[^:/]+):(?P<port>\d+))"  # a list of servers has no single host
                  r"(?:/(?P<database>[^?]+))?.*")  # fmt: skip


class Client(Struct, frozen=True, order=True, omit_defaults=True):
    """An account on a service. `service` and `unit` are full names."""

    service: str
    unit: str
    namespace: str  # the app whose data the account may use
    read_only: bool = False
    captures: bool = False  # it reads the change log

    @property
    def secret(self) -> str:
        """The name of the secret that holds the password."""
        return f"{self.service.partition('/')[2]}.{self.unit.replace('/', '.')}.password"

    @property
    def grant(self) -> str:
        """The name under which the service's node reports whether this account is usable."""
        return f"{self.service}:{self.unit}"

    def fill(self, template: str) -> str:
        """Insert the credentials into a template. The password stays a reference to its secret."""
        values = {
            "username": _shortened(self.unit.replace("/", ".")),
            "password": f"${{secret:{self.secret}}}",
            "namespace": _shortened(self.namespace),
        }
        for name, value in values.items():
            template = template.replace(PLACEHOLDERS[name], value)
        return template


class RouteMember(Struct, frozen=True):
    """A member to which a `LeaderRoute` can lead. `ports` has the keys of `LeaderRoute.ports`."""

    node: str
    ports: dict[str, int]
    probe_port: int
    is_former: bool = False  # it was removed, but can lead until it has stopped


class LeaderRoute(Struct, frozen=True):
    """The ports that lead to the current leader of a replicated service, on every node.

    The leader responds to `probe_path` with status 200 and a body that contains `probe_text`.
    """

    ports: dict[str, int]  # by variable
    members: tuple[RouteMember, ...]
    probe_path: str
    probe_text: str = ""


class Provision(Struct, frozen=True, omit_defaults=True):
    """Describes the expansion of a recipe. It is attached to the main unit."""

    recipe: str  # as written after `use:`
    ports: dict[str, int] = {}  # by variable
    published: tuple[int, ...] = ()  # the ports that clients on other nodes need
    units: tuple[str, ...] = ()  # full names, starting with the main unit
    services: tuple[str, ...] = ()  # the units that must be ready before a client starts
    accounts_task: str = ""
    env: dict[str, str] = {}  # templates for the environment of a client
    address: str = ""  # the template for `service:NAME`
    version: str = ""  # the pinned version of the server
    version_command: tuple[str, ...] = ()  # verifies it before each start
    # the command that exports and imports the data of one namespace
    databases: tuple[str, ...] = ()
    # the recipe supports read-only accounts
    read_only: bool = False
    engines: tuple[Client, ...] = ()
    remote_clients: tuple[Client, ...] = ()  # units of cluster apps; maintained by the system process
    node: str = ""  # only in the description that other nodes receive: the node that hosts the service
    # Only for replicated services:
    member: str = ""  # `Definition.member_key` of this node's member
    synced: tuple[str, ...] = ()  # the command that checks whether the member has caught up
    # the command that turns the stopped member into a service of one
    recover: tuple[str, ...] = ()
    # the command that succeeds on the member that must restart last
    leader: tuple[str, ...] = ()
    clients: tuple[Client, ...] = ()  # on all nodes
    granted: tuple[str, ...] = ()  # the units among them whose accounts have been created
    # the command that makes the leader hand its role to another member
    step_down: tuple[str, ...] = ()
    route: LeaderRoute | None = None

    @property
    def leader_ports(self) -> tuple[int, ...]:
        """The ports of `route`."""
        return tuple(self.route.ports.values()) if self.route else ()

    @property
    def fields(self) -> dict[str, str]:
        """Templates for the first URL in a client's environment, and for its parts."""
        url = next(filter(None, map(_URL.fullmatch, self.env.values())), None)
        return {"url": url[0]} | {name: part for name, part in url.groupdict().items() if part} if url else {}


class Binding(Struct, frozen=True, omit_defaults=True):
    """A unit's use of a service. It records its effects on the unit, so that they can follow the service."""

    client: Client
    prefix: str | None = ""  # of the environment variables; None: the unit uses only the address
    node: str = ""  # the other node that hosts the service
    variables: tuple[str, ...] = ()  # added to `env`
    dependencies: tuple[str, ...] = ()  # added to `depends_on`
    # the unit's own variables that contain a `FIELD` of this service
    templates: dict[str, str] = {}


class PendingRevocation(Struct, frozen=True):
    """A service that may still accept the accounts of an app's earlier release. `blocked`: an operator must act."""

    app: str
    service: str
    reason: str
    blocked: bool = False


def _shortened(name: str) -> str:
    if len(name) <= ACCOUNT_NAME_MAX:
        return name
    suffix = hashlib.blake2b(name.encode(), digest_size=6).hexdigest()
    return name[: ACCOUNT_NAME_MAX - len(suffix)] + suffix
