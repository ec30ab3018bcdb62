"""Keeps apps off each other's keys and buckets, by refusing a deployment that would share them without saying so.

Redis cannot separate them: every connection begins in database 0, and channels belong to no database. With S3, a bucket
for each app would hide the objects that it has already stored.
"""

from collections.abc import Iterable, Mapping

from headworks.config.building.declared import Declared
from headworks.model.recipes.provisions import PLACEHOLDERS, Client
from headworks.model.specs import UnitSpec
from headworks.names import short

_SHARED_DATA = {"REDIS_URL": "keys", "S3_BUCKET": "buckets"}  # by a variable that the binding sets


def check_shared_data(units: Iterable[tuple[Declared, UnitSpec]], applied: Mapping[str, UnitSpec]) -> None:
    """Refuse the bindings of an app to such services if only other apps use them."""
    clients = [binding.client for unit in applied.values() for binding in unit.bindings]
    provisions = {name: unit.provides for name, unit in applied.items() if unit.provides}
    clients += [client for provision in provisions.values() for client in provision.remote_clients]
    for declared, spec in units:
        for binding in spec.bindings:
            provision = provisions.get(binding.client.service)
            for variable, template in provision.env.items() if provision else ():
                if variable in _SHARED_DATA and PLACEHOLDERS["namespace"] not in template:
                    _check_client(declared, binding.client, clients, _SHARED_DATA[variable])


def _check_client(declared: Declared, client: Client, others: Iterable[Client], data: str) -> None:
    owners = {
        other.namespace
        for other in others
        if other.service == client.service and not other.unit.startswith(f"{declared.app}/")
    }
    if owners and client.namespace not in owners:
        service, owner = short(client.service), min(owners)
        message = f"`{declared.name}` would share all {data} of `{service}` with the app {owner}"
        hint = f"declare another service for this app, or share them with `bind: {{{service}: {{app: {owner}}}}}`"
        declared.refuse(("bind", service), message, hint, key=True)
