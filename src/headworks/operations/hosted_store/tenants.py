"""Moves the replicated services that keep their own keys in the hosted store to its next ensemble.

The members restart with the new address, and wait for their keys. These are copied once all leases of the service have
expired on the old ensemble, so the two ensembles never have a leader at the same time.
"""

import json
import time
from base64 import b64decode, b64encode
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from typing import Any

from msgspec.structs import replace

from headworks.client import Client
from headworks.config.hosted_store import hosting_service, tenant_prefix
from headworks.config.recipes.definitions import read_definitions
from headworks.config.recipes.pins import admin_secret
from headworks.config.recipes.replication import address_of_store
from headworks.config.secrets import read_secret
from headworks.errors import NODE_UNAVAILABLE, Unavailable
from headworks.model.cluster.replication import Definition
from headworks.operations.services import replicated

REQUEST_TIMEOUT_S = 10.0
REGISTRATION_TIMEOUT_S = 60.0
RELEASE_TIMEOUT_S = 400.0  # exceeds the time that a member may take to stop


def tenants(client: Client, *ensembles: str) -> list[Definition]:
    """The services that use one of these ensembles."""
    services = read_definitions(client.home).values()
    return [item for item in services if item.store and not item.removed and hosting_service(item.store) in ensembles]


def move_tenants(client: Client, old: Definition, new: Definition, progress: replicated.Progress) -> None:
    """Idempotent. Raises Unavailable or Conflict."""
    for service in tenants(client, old.name, new.name):
        progress(f"restarting {service.name} on {new.name}")
        _submit(client, replace(service, store=address_of_store(new)))
        source, target = (tenant_prefix(item.name, service.cluster_id) + "/" for item in (old, new))
        deadline = time.monotonic() + RELEASE_TIMEOUT_S
        while True:
            keys = _call(client, old, "range", **_range(source)).get("kvs", [])
            if not any("lease" in key for key in keys):
                break
            if time.monotonic() > deadline:
                hint = f"see `hw logs {service.name}`, then repeat the command"
                raise Unavailable(f"cannot move {service.name}: a member still uses {old.name}", hint=hint)
            time.sleep(replicated.POLL_S)
        values = {target + b64decode(key["key"]).decode().removeprefix(source): key.get("value", "") for key in keys}
        puts = [{"request_put": {"key": _encode_key(key), "value": value}} for key, value in values.items()]
        is_empty = {**_range(target), "target": "CREATE", "create_revision": 0}
        _call(client, new, "txn", compare=[is_empty], success=[*puts, {"request_delete_range": _range(source)}])


def _submit(client: Client, service: Definition) -> None:
    """Just after the store has moved, a node counts as down until it has registered with the new ensemble."""
    deadline = time.monotonic() + REGISTRATION_TIMEOUT_S
    while True:
        try:
            replicated.submit(client, service, managed_by=service.managed_by)
            return
        except Unavailable as error:
            if error.code != NODE_UNAVAILABLE or time.monotonic() > deadline:
                raise
        time.sleep(replicated.POLL_S)


def _encode_key(key: str) -> str:
    return b64encode(key.encode()).decode()


def _range(prefix: str) -> dict[str, str]:
    return {"key": _encode_key(prefix), "range_end": _encode_key(prefix.removesuffix("/") + "0")}


def _call(client: Client, ensemble: Definition, method: str, **body: Any) -> Any:
    login = {"name": "root", "password": read_secret(str(client.home), admin_secret(ensemble.name))}
    for member in ensemble.members:
        connection = HTTPConnection("127.0.0.1", member.ports["port"], timeout=REQUEST_TIMEOUT_S)
        with suppress(OSError, HTTPException), closing(connection):
            token = _post(connection, "auth/authenticate", login, {})["token"]
            return _post(connection, f"kv/{method}", body, {"Authorization": token})
    raise Unavailable(f"cannot reach {ensemble.name}", hint="start its members, then repeat the command")


def _post(connection: HTTPConnection, path: str, body: object, headers: dict[str, str]) -> Any:
    connection.request("POST", f"/v3/{path}", json.dumps(body), headers)
    if (response := connection.getresponse()).status != 200:
        raise HTTPException(response.reason)
    return json.load(response)
