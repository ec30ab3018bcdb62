"""The steps of `hw plan`, `apply`, `up`, `down` and `service` that concern replicated services."""

lazy import hashlib

lazy import msgspec

from headworks.cli.context import CliContext
from headworks.client import Answer
from headworks.errors import Conflict, Error, Refused
from headworks.home import Layout
lazy from headworks.client.boot import pid_of
lazy from headworks.config import Loaded, Plan
lazy from headworks.config.differences.compare import changed_definition
lazy from headworks.config.known_secrets import load_redactor
lazy from headworks.config.recipes.definitions import read_definitions
lazy from headworks.config.recipes.pins import read_pins
lazy from headworks.config.recipes.versions import major
lazy from headworks.model.cluster.replication import Definition
lazy from headworks.model.offsite import offsite_settings
lazy from headworks.operations.services import replicated
lazy from headworks.operations.services.replicated import (
    Incomplete,
    record_backup_source,
    remove,
    submit,
    upgrade,
    wait,
)

SHUTDOWN_CHECK_TIMEOUT_S = 150.0
PING_TIMEOUT_S = 5.0


def find_replicated(cli: CliContext, name: str) -> Definition | None:
    """The definition of a service, if it is replicated."""
    definition = read_definitions(cli.home).get(name)
    return None if definition is None or definition.removed else definition


def planned_replicas(cli: CliContext, loaded: Loaded) -> list[Answer]:
    """The services that the files create or change."""
    changes = []
    for name, new in loaded.provisioning.replicated.items():
        if (old := find_replicated(cli, name)) != new:
            before = old.members if old else ()
            added = [member.node for member in new.members if member not in before]
            removed = [member.node for member in before if member not in new.members]
            change = {"service": name, "step": "change" if old else "create", "add": added, "remove": removed}
            changes.append({**change, "settings": _changed_settings(cli, old, new)})
    return changes


def _changed_settings(cli: CliContext, old: Definition | None, new: Definition) -> list[Answer]:
    return list(msgspec.to_builtins(changed_definition(old, new, load_redactor(cli.home))))


def with_replica_token(planned: Plan, loaded: Loaded) -> Plan:
    """Extend the plan's token to the definitions, which are not part of the configuration's digest."""
    definitions = [msgspec.structs.replace(item, cluster_id="") for item in loaded.provisioning.replicated.values()]
    token = hashlib.sha256(msgspec.json.encode((planned.token, definitions))).hexdigest()[: len(planned.token)]
    return msgspec.structs.replace(planned, token=token) if definitions else planned


def replica_lines(changes: list[Answer]) -> list[str]:
    """The text form of `planned_replicas`."""
    lines = []
    for change in changes:
        steps = [f"{verb} {', '.join(change[verb])}" for verb in ("add", "remove") if change[verb]]
        steps += ["update the members one at a time"] if change["step"] == "change" else []
        lines.append(f"{change['step']} the replicated service {change['service']}: {'; '.join(steps)}")
    return lines


def submit_replicas(cli: CliContext, loaded: Loaded) -> list[Answer]:
    """Send the changed definitions to the cluster, and return the changes."""
    if offsite_settings(loaded.spec):
        record_backup_source(cli.home)
    changes = planned_replicas(cli, loaded)
    for definition in loaded.provisioning.replicated.values():
        submit(cli.client(), definition)
    return changes


def await_replicas(cli: CliContext, names: list[str]) -> None:
    """Return when all members of these services run and have caught up."""
    for name in names:
        wait(cli.client(), name, cli.message)


def await_conversions(cli: CliContext, loaded: Loaded, changes: list[Answer]) -> bool:
    """Wait until members have replaced the units of unreplicated services. Returns whether there were any."""
    created = [change["service"] for change in changes if change["step"] == "create"]
    await_replicas(cli, names := [name for name in created if loaded.provisioning.replicated[name].converts])
    return bool(names)


def remove_replicated(cli: CliContext, definition: Definition, *, confirmed: bool) -> None:
    """`hw service rm`."""
    name, nodes = definition.name, ", ".join(member.node for member in definition.members)
    if not confirmed and not definition.managed_by:
        raise Refused(f"this would stop {name} and permanently delete its data on {nodes}", hint="confirm with --yes")
    if unreachable := remove(cli.client(), name, cli.message):
        message = f"removed {name}, but its data remains on {', '.join(unreachable)}"
        raise Incomplete(message, hint="an unreachable node deletes the data when it reconnects")
    cli.message(f"removed {name} from {nodes}; if a platform.yaml still declares it, `hw apply` creates it again")


def recover_replicated(cli: CliContext, old: Definition, node: str, *, empty: bool, confirmed: bool) -> str:
    """`hw service recover`. Returns the node of the remaining member."""
    name, client = old.name, cli.client()
    node = replicated.recovery_source(client, old, node, empty=empty)
    new = replicated.recovered(client, old, node, empty=empty)
    lines = [
        f"{name} restarts on {node} without any data"
        if empty
        else f"{name} restarts from the data on {node}; writes that this member or its backup lacks are lost, "
        "even if they were acknowledged"
    ]
    if dropped := ", ".join(member.node for member in old.members if member not in new.members):
        lines.append(f"the members on {dropped} are removed and must not be serving clients; their data is set aside")
    if not confirmed:
        raise Refused("\n  ".join([f"recovering {name} can lose data:", *lines]), hint="confirm with --yes")
    cli.message("\n".join(lines), "yellow")
    replicated.submit(client, new, force=True)
    replicated.wait(client, name, cli.message)
    return node


def upgrade_replicated(cli: CliContext, old: Definition, version: str) -> Answer:
    """`hw service upgrade`."""
    if version and old.version and major(version) != major(old.version):
        hint = "declare a new service, and copy the data with the server's tools"
        raise Refused(f"cannot upgrade {old.name}: a replicated service keeps its major version", hint=hint)
    new = upgrade(cli.client(), old, version)
    await_replicas(cli, [old.name])
    result = {"service": old.name, "from": old.version, "to": new.version, "changed": new != old, "old_data": None}
    return {"schema": "hw.service_upgrade/1", **result}


def check_shutdown(cli: CliContext) -> None:
    """Raise Conflict if a quorum needs this node, or if that cannot be verified."""
    if not (cli.home / Layout.REPLICATED).exists() or pid_of(cli.home) is None:
        return
    try:
        if any(pin.member for pin in read_pins(cli.home).values()):
            cli.client().call("GET", "/v1/nodes", timeout_s=PING_TIMEOUT_S)
            cli.client().call("GET", "/v1/replicated", check_shutdown=1, timeout_s=SHUTDOWN_CHECK_TIMEOUT_S)
    except Conflict:
        raise
    except Error as error:
        message = f"cannot verify that the replicated services keep their quorum: {error.message}"
        raise Conflict(message, hint="use `--force` to shut down anyway", code="quorum") from None
