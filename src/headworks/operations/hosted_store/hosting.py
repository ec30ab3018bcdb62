"""Starts an ensemble, moves the cluster store to it, and deletes the ensembles that it supersedes.

The first step is derived from the service definitions and the store's location, so any server can resume the procedure.
"""

import time
from collections.abc import Sequence

from headworks.client import Answer, Client
from headworks.client.responses import ConfirmedLocation, NodeList, StoreNotice, StorePlaceShape
from headworks.config.hosted_store import OWNER, PORT, PORT_NAMES, generation, hosting_service
from headworks.config.recipes.definitions import read_definitions
from headworks.config.recipes.replication import address_of_store
from headworks.config.store_address import missing_client
from headworks.errors import Refused, Unavailable
from headworks.host.procedures import Record, journal_file
from headworks.model.cluster.replication import Definition
from headworks.operations.hosted_store.tenants import move_tenants, tenants
from headworks.operations.procedures import Procedure
from headworks.operations.services import replicated
from headworks.operations.services.replicated import Progress

STORE_PATH = "/v1/nodes/store"
SIZES = (3, 5, 7)
MOVE_TIMEOUT_S = 600.0
CATCH_UP_S = 30.0  # a member that needs longer is replaced
SETTLE_S = 30.0  # a node that has been down for longer is not awaited
PROCEDURE, SUBJECT = "store-host", "`hw store host`"
FAILED = "cannot host the cluster store"


def host_store(
    client: Client, nodes: Sequence[str], progress: Progress, *, engine: str = "", port: int = 0, rebuild: bool = False
) -> Answer:
    """Return once the store is on a healthy ensemble. Empty arguments keep the current settings."""
    with Procedure.open(journal_file(client.home, PROCEDURE), Record, SUBJECT, progress) as procedure:
        location, ensembles, progress = _location(client), _ensembles(client), procedure.report
        current = ensembles.get(hosting_service(location["address"]))
        pending = [ensemble for name, ensemble in ensembles.items() if generation(name) > location["number"]]
        if previous := current or (pending[-1] if pending else None):
            nodes, engine = nodes or _nodes(previous), engine or previous.recipe
        nodes, engine = sorted(nodes), engine or "etcd"
        _check(client, nodes, engine)
        candidate = pending[-1] if pending else current
        name = candidate.name if candidate else ""
        if (
            candidate is None
            or rebuild
            or (_nodes(candidate), candidate.recipe) != (nodes, engine)
            or (candidate is current and not _is_healthy(client, name))
        ):
            name = f"store-{1 + max([location['number'], *map(generation, read_definitions(client.home))])}"

        def start() -> None:
            if name in ensembles:  # this shell may have another package source
                replicated.submit(client, ensembles[name], managed_by=OWNER)
                return
            ports = dict.fromkeys(PORT_NAMES[engine], port or (min(previous.ports) if previous else PORT))
            settings = {"use": engine, "nodes": nodes, "vars": {"cluster_store": True, **ports}}
            progress(f"starting {engine} as {name} on {', '.join(nodes)}")
            ensembles[name] = replicated.declare(client, name, settings, managed_by=OWNER)

        resume = f"hw store host {' '.join(nodes)} --engine {engine}" + (f" --port {port}" if port else "")
        phase = "cleaning up" if current and current.name == name else "starting"
        procedure.run(
            Record(phase=phase, title="the move of the cluster store", resume=resume, abort="hw store host --clean"),
            {
                "starting": start,
                "moving": lambda: _move(client, ensembles[name], progress),
                "cleaning up": lambda: remove_superseded(client, progress),
            },
        )
    warning = client.fetch(StorePlaceShape, "GET", f"{STORE_PATH}/server")["warning"]
    return {"schema": "hw.store-host/1", "service": name, "engine": engine, "nodes": nodes, "warning": warning}


def clean_up(client: Client, progress: Progress) -> None:
    """Abort an unfinished attempt, even one of another server, and delete all unused ensembles."""
    with Procedure.open(journal_file(client.home, PROCEDURE), Record, SUBJECT, progress) as procedure:
        remove_superseded(client, procedure.report, unfinished=True)
        procedure.finish()


def recover_majority(client: Client, progress: Progress, *, confirmed: bool) -> str:
    """Move a store without a majority to this node, and return the node's name."""
    if not confirmed:
        raise Refused(
            "this would replace the cluster store with this node's copy, which may lack the latest changes",
            hint="make sure that the lost members stay off, or singletons can run twice; then confirm with --yes",
        )
    location = client.fetch(StoreNotice, "GET", STORE_PATH)["place"]
    node = location["node"]
    was_interrupted = node and any(generation(name) < location["number"] for name in _ensembles(client))
    if not was_interrupted:
        node = client.fetch(ConfirmedLocation, "POST", f"{STORE_PATH}/recovery", timeout_s=MOVE_TIMEOUT_S)["node"]
    remove_superseded(client, progress, lost=True)
    return node


def remove_superseded(client: Client, progress: Progress, *, unfinished: bool = False, lost: bool = False) -> None:
    """Delete the ensembles that the store can no longer move to, and optionally those of `unfinished` attempts."""
    for name, ensemble in _ensembles(client).items():
        location = _location(client)
        if name != hosting_service(location["address"]) and (unfinished or generation(name) <= location["number"]):
            current = _ensembles(client).get(hosting_service(location["address"]))
            if current and current.recipe == ensemble.recipe == "etcd" and generation(name) < location["number"]:
                move_tenants(client, ensemble, current, progress)
            if users := ", ".join(service.name for service in tenants(client, name)):
                if not lost:
                    progress(f"kept {name}, which is used by {users}")
                    continue
                progress(f"run `hw service recover` for {users}, and for any other service that has lost its majority")
            unreachable = ", ".join(replicated.remove(client, name, managed_by=OWNER))
            progress(f"removed {name}" + (f", except on unreachable nodes ({unreachable})" if unreachable else ""))


def _location(client: Client) -> ConfirmedLocation:
    try:
        return client.fetch(ConfirmedLocation, "GET", f"{STORE_PATH}/location", timeout_s=MOVE_TIMEOUT_S)
    except Unavailable as error:
        if not _ensembles(client):
            raise
        hint = "start the store's members, or run `hw store recover` if most of them are lost for good"
        raise Unavailable(error.message, hint=hint) from error


def _ensembles(client: Client) -> dict[str, Definition]:
    """By name, oldest first."""
    definitions = sorted(read_definitions(client.home).items(), key=lambda item: generation(item[0]))
    return {name: service for name, service in definitions if service.managed_by == OWNER and not service.removed}


def _nodes(ensemble: Definition) -> list[str]:
    return sorted(member.node for member in ensemble.members)


def _check(client: Client, nodes: Sequence[str], engine: str) -> None:
    if len(nodes) not in SIZES or len(set(nodes)) != len(nodes):
        raise Refused(f"{FAILED}: it needs 3, 5 or 7 different nodes", hint="list them, as in `hw store host a b c`")
    if missing := missing_client(f"{engine}://"):
        raise Refused(f"{FAILED}: {missing[0]}", hint=f"run `{missing[1]}` on every server")
    states = _settled_states(client, nodes)
    for node in nodes:
        if (state := states.get(node, "not in the cluster")) != "up":
            raise Refused(f"{FAILED}: node {node!r} is {state}", hint="list servers that `hw node ls` reports as up")


def _settled_states(client: Client, names: Sequence[str]) -> dict[str, str]:
    """Just after the store has moved, nodes are unknown or down until they have registered with the new ensemble."""
    deadline = time.monotonic() + SETTLE_S
    while True:
        nodes = [node for node in client.fetch(NodeList, "GET", "/v1/nodes")["nodes"] if node["name"] in names]
        absent_since = [node["since_at"] for node in nodes if node["state"] != "up"]
        may_return = all(since_at is None or time.time() - since_at < SETTLE_S for since_at in absent_since)
        if not absent_since or not may_return or time.monotonic() > deadline:
            return {node["name"]: node["state"] for node in nodes}
        time.sleep(replicated.POLL_S)


def _is_healthy(client: Client, name: str) -> bool:
    deadline = time.monotonic() + CATCH_UP_S
    while (states := {member.state for member in replicated.health(client, name).members}) != {"synced"}:
        if states & {"failed", "stopped"} or time.monotonic() > deadline:
            return False
        time.sleep(replicated.POLL_S)
    return True


def _move(client: Client, ensemble: Definition, progress: Progress) -> None:
    try:
        replicated.wait(client, ensemble.name, progress)
    except replicated.Incomplete as error:
        hint = (
            f"the store was not moved; see `hw logs {ensemble.name}`, then repeat the command to resume, add --rebuild "
            "to start over, or give up with `hw store host --clean`"
        )
        raise replicated.Incomplete(error.message, hint=hint) from error
    progress(f"moving the cluster store to {ensemble.name}")
    client.call("PUT", STORE_PATH, {"address": address_of_store(ensemble)}, timeout_s=MOVE_TIMEOUT_S)
