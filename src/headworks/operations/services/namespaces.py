"""Detects bindings that would start from an empty database, on services that separate the data of apps."""

from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

from headworks.config.reading.suggestions import did_you_mean
from headworks.config.secret_files import SecretFiles
from headworks.errors import Error
from headworks.model.recipes import bindings
from headworks.model.recipes.provisions import PLACEHOLDERS, Client, Provision
from headworks.model.releases.releases import OF_FILES, OF_PLATFORM
from headworks.model.specs import UnitSpec
from headworks.names import app_of, short
lazy from headworks.operations.backup.writing import stored_state
lazy from headworks.operations.services.databases import Databases


def empty_databases(home: Path, applied: bindings.Units, new: Collection[UnitSpec]) -> Iterator[str]:
    """Warn about the bindings of `new` units that were probably meant to reach existing data."""
    provisions = bindings.provisions_of({**applied, **{unit.full_name: unit for unit in new}})
    separating = {name for name, provision in provisions.items() if _separates_apps(provision)}
    before = [client for client in _clients(applied.values()) if client.service in separating]
    after = [client for client in _clients(new) if client.service in separating]
    used, used_before = ({(client.service, client.namespace) for client in clients} for clients in (after, before))
    for service, app in sorted(used - used_before):
        known, name = _with_data(home, service), short(service)
        if app in known:
            continue
        users = {client.unit for client in after if (client.service, client.namespace) == (service, app)}
        left = {(client.service, client.namespace) for client in before if client.unit in users} - used
        active = {OF_FILES, OF_PLATFORM, *(client.namespace for client in (*before, *after))}
        active |= {app_of(client.unit) for client in (*before, *after)}
        warning = f"warning: {app} starts with an empty database on {name}"
        for old_service, old_app in sorted(left):
            copy = f"hw service export {short(old_service)} {old_app} - | hw service import {name} {app} - --replace"
            yield f"{warning}, and leaves the data of {old_app} on {short(old_service)}; to copy it, run `{copy}`"
        if not left and app not in map(app_of, users):
            yield f"{warning}; check `app:` in the binding ({did_you_mean(app, known, 'apps with data') or 'no data'})"
        elif not left and (former := known - active) and not any(app_of(unit) == app for unit in applied):
            yield (
                f"{warning}, which keeps the data of {', '.join(sorted(former))}; "
                f"if you renamed the app, set `bind: {{{name}: {{app: OLD_NAME}}}}`"
            )


def _clients(units: Collection[UnitSpec]) -> Iterator[Client]:
    return (binding.client for unit in units for binding in unit.bindings)


def _separates_apps(provision: Provision) -> bool:
    return any(PLACEHOLDERS["namespace"] in text for text in (provision.address, *provision.env.values()))


def _with_data(home: Path, service: str) -> set[str]:
    """Ask the server if possible. Otherwise assume that each app with a password has data."""
    with suppress(Error, OSError):
        return set(Databases(home, stored_state(home), service).with_data())
    secrets = (secret.split(".") for secret in SecretFiles(home).names())
    return {parts[1] for parts in secrets if parts[0] == short(service) and parts[3:] == ["password"]}
