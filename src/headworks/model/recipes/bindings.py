"""Translates bindings into ordinary settings: `env` and `depends_on` of clients, and the account list of servers.

Both translations are idempotent. They run when a file is loaded, and again whenever platform.yaml is combined with the
deployed apps (`core/releases/deployed_apps.py`), because either side can change without the other.
"""

from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from headworks.model.recipes.provisions import FIELD, PLACEHOLDERS, REPLICATED, Binding, Client, Provision
from headworks.model.scheduling.triggers import Condition
from headworks.model.specs import UnitSpec

ACCOUNTS = "ACCOUNTS"  # the environment variable with the account list
_ACCOUNT_LINE = "{username} {password} {namespace}".format_map(PLACEHOLDERS)
Units = Mapping[str, UnitSpec]


def provisions_of(units: Units) -> dict[str, Provision]:
    """The provisioned services by full name."""
    return {name: unit.provides for name, unit in units.items() if unit.provides is not None}


def local_clients(units: Iterable[UnitSpec]) -> Iterator[Client]:
    """The accounts that these units need on the services of this node."""
    return (binding.client for unit in units for binding in unit.bindings if not binding.node)


def replica_clients(units: Iterable[UnitSpec]) -> Iterator[Client]:
    """The accounts that these units need on replicated services."""
    return (binding.client for unit in units for binding in unit.bindings if binding.node == REPLICATED)


def clients_of(units: Units, service: str, extra: Iterable[Client] = ()) -> list[Client]:
    """All clients of a service, sorted. A unit has one account, even if two releases disagree about it."""
    provision = units[service].provides
    assert provision is not None
    clients = (
        *provision.engines,
        *provision.clients,
        *provision.remote_clients,
        *extra,
        *local_clients(units.values()),
    )
    return sorted({client.unit: client for client in clients if client.service == service}.values())


def prerequisites(provision: Provision) -> dict[str, Condition]:
    """The conditions under which a client can log in."""
    conditions: dict[str, Condition] = dict.fromkeys(provision.services, "ready")
    if provision.accounts_task:
        conditions[provision.accounts_task] = "succeeded"
    return conditions


def with_accounts(units: Units, extra: Iterable[Client] = ()) -> dict[str, UnitSpec]:
    """Give the complete account list to each recipe unit that declares the variable."""
    result, extra = dict(units), tuple(extra)
    for service, provision in provisions_of(units).items():
        clients = clients_of(units, service, extra)
        accounts = "\n".join(
            client.fill(_ACCOUNT_LINE) + " read" * client.read_only + " capture" * client.captures for client in clients
        )
        for name in provision.units:
            if name in units and units[name].env.get(ACCOUNTS, accounts) != accounts:
                result[name] = replace(units[name], env={**units[name].env, ACCOUNTS: accounts})
    return result


def with_remote_clients(units: Units, clients: Iterable[Client]) -> dict[str, UnitSpec]:
    """Replace the remote clients of all services."""
    result, clients = dict(units), tuple(clients)
    for service, provision in provisions_of(units).items():
        remote = tuple(client for client in clients if client.service == service)
        if remote != provision.remote_clients:
            result[service] = replace(units[service], provides=replace(provision, remote_clients=remote))
    return result


def remote_clients(units: Units) -> list[Client]:
    """The remote clients of all services."""
    return [client for provision in provisions_of(units).values() for client in provision.remote_clients]


def bound(unit: UnitSpec, provisions: Mapping[str, Provision]) -> UnitSpec:
    """Apply the unit's bindings. Those to a service that is unknown here keep their previous effect."""
    fields: dict[str, str] = {}
    for index, binding in enumerate(unit.bindings):
        provision = provisions.get(binding.client.service)
        if provision is not None and provision.node in (binding.node, REPLICATED):  # it may have been converted
            unit, applied = _apply(unit, replace(binding, node=provision.node), provision)
            unit = replace(unit, bindings=(*unit.bindings[:index], applied, *unit.bindings[index + 1 :]))
            service = binding.client.service.partition("/")[2]
            fields |= {f"<{service}.{name}>": binding.client.fill(text) for name, text in provision.fields.items()}
    return _with_fields(unit, fields)


def _with_fields(unit: UnitSpec, fields: Mapping[str, str]) -> UnitSpec:
    """A variable keeps its value unless the fields of all its services are known."""
    services = {name[1:].partition(".")[0] for name in fields}
    unknown = [binding for binding in unit.bindings if binding.client.service.partition("/")[2] not in services]
    values = {
        name: FIELD.sub(lambda match: fields.get(match[0], match[0]), template)
        for binding in unit.bindings
        for name, template in binding.templates.items()
        if not any(name in other.templates for other in unknown)
    }
    return replace(unit, env=unit.env | values) if values else unit


def _apply(unit: UnitSpec, binding: Binding, provision: Provision) -> tuple[UnitSpec, Binding]:
    """The unit's own `env` and `depends_on` take precedence."""
    env = {name: value for name, value in unit.env.items() if name not in binding.variables}
    templates = {} if binding.prefix is None else {binding.prefix + name: text for name, text in provision.env.items()}
    variables = {name: binding.client.fill(text) for name, text in templates.items() if name not in env}
    depends_on = {name: value for name, value in unit.depends_on.items() if name not in binding.dependencies}
    required = {} if binding.node or unit.here == () else prerequisites(provision)
    dependencies = {name: condition for name, condition in required.items() if name not in depends_on}
    return (
        replace(unit, env=env | variables, depends_on=depends_on | dependencies),
        replace(binding, variables=tuple(sorted(variables)), dependencies=tuple(dependencies)),
    )
