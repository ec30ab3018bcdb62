"""The location of the cluster store, as saved on this node and sent to others.

Nodes exchange the store's passwords, so a new machine needs no secret files, and a new password has to be written on
only one node. A node whose own platform.yaml configures the store reads its own `secrets/`.
"""

import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

import msgspec

from headworks.config.reading.variables import Reference, VariableError, expand, late_references
from headworks.config.secrets import read_password, read_secret
from headworks.config.store_address import EMBEDDED
from headworks.errors import Corrupt, Refused
from headworks.foundation import files
from headworks.home import Layout
from headworks.model.specs import Publish
from headworks.store.move_state import StoreEndpoint
from headworks.system.cluster.store.store_routes import Route
lazy from headworks.migrations.specs import current_address

STORE_UNITS_PATH = "/v1/nodes/store/units/{app}"


class StoreSecret(msgspec.Struct, frozen=True):
    """The content and modification time of a password file."""

    text: str
    at: float


class StoreLocation(msgspec.Struct, frozen=True):
    """`runtime/node/store.json`.

    `store_id` stays the same across migrations. `secrets` are keyed by kind and name, such as `secret:db`. `file` is
    the last value of `engines: {store: …}` that this node acted on. `routes` lead to the store's published ports.
    """

    place: StoreEndpoint = StoreEndpoint()
    store_id: str = ""
    secrets: dict[str, StoreSecret] = {}
    file: str = EMBEDDED
    routes: tuple[Route, ...] = ()


class StoreNotice(msgspec.Struct, frozen=True):
    """The store's location, as one node sends it to another.

    `move` identifies the migration, and `node_address` is that of the hosting node. `authority_key` lets the receiver
    admit nodes. `routes` are as in `StoreLocation`, and come only from a node that can use the store.
    """

    place: StoreEndpoint
    secrets: dict[str, StoreSecret] = {}
    move: str = ""
    node_address: str = ""
    authority_key: str = ""
    routes: tuple[Route, ...] = ()
    published: dict[str, Publish] | None = None  # the sender's ready services, once it knows them


class StoreUnits(msgspec.Struct, frozen=True):
    """The units of an app that serve the cluster store on one node, by their names within the app."""

    units: list[str]
    schema: str = "hw.store-units/1"


def read_store_location(home: Path) -> StoreLocation | None:
    """Load the saved location; None if there is none."""
    path = Path(home, Layout.NODE_STORE)
    try:
        return msgspec.json.decode(path.read_bytes(), type=StoreLocation)
    except FileNotFoundError:
        return None
    except (OSError, msgspec.DecodeError) as error:
        hint = "remove the file; this node then gets the location of the store from the other nodes"
        raise Corrupt(f"cannot read {path}: {error}", hint=hint) from error


def save_store_location(home: Path, known: StoreLocation) -> None:
    """Save the location durably."""
    (home / Layout.NODE_FOLDER).mkdir(mode=0o700, parents=True, exist_ok=True)
    files.replace(home / Layout.NODE_STORE, msgspec.json.encode(known), durable=True)


def referenced_secrets(home: Path, address: str) -> dict[str, StoreSecret]:
    """The secrets that an address refers to and that exist in this home."""
    secrets = {}
    for kind, name in late_references(address):
        path = Path(home, Layout.SECRETS, name) if kind == "secret" else Path(name)
        with suppress(Refused, OSError):
            text = read_secret(str(home), name) if kind == "secret" else read_password(path, f"file `{name}`")
            if text is not None:
                secrets[f"{kind}:{name}"] = StoreSecret(text, os.stat(path).st_mtime)
    return secrets


def newest(first: Mapping[str, StoreSecret], other: Mapping[str, StoreSecret]) -> dict[str, StoreSecret]:
    """Merge two sets of secrets, keeping the newer value of each."""
    both = {**first, **other}
    return {
        name: max((secrets[name] for secrets in (first, other) if name in secrets), key=_written_at) for name in both
    }


def _written_at(secret: StoreSecret) -> float:
    return secret.at


def with_texts(address: str, secrets: Mapping[str, StoreSecret]) -> str:
    """The address with its passwords substituted and URL-quoted. Any release may have stored it in the cluster."""

    def answer(ref: Reference) -> str | None:
        secret = secrets.get(f"{ref.kind}:{ref.name}")
        return None if secret is None else quote(secret.text, safe="")

    try:
        return expand(current_address(address), answer)
    except VariableError as error:
        hint = "provide the value on this node, or start a node that has it"
        raise Refused(f"cannot use the address of the cluster store: {error.message}", hint=hint) from None
