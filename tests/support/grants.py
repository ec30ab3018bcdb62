"""Creates access grants, and sends requests for them."""

import base64
import os
from typing import Any

from headworks.client import Client
from headworks.client.grant import acting_as
from headworks.host.grant_files import read_grants
from support.cli import Site


def public_key() -> str:
    return "ssh-ed25519 " + base64.b64encode(b"\0\0\0\x0bssh-ed25519\0\0\0\x20" + os.urandom(32)).decode()


def add_key(here: Site, name: str, role: str, *options: str) -> str:
    """Add a grant with a new key, and return the credential."""
    key = public_key()
    (here.root / "key.pub").write_text(f"{key} {name}@laptop\n")
    here.hw("access", "add", name, "--role", role, "--key", str(here.root / "key.pub"), *options).good()
    return next(id for id, credential in read_grants(here.home, 0).credentials.items() if credential.key == key)


def call_as(here: Site, credential: str, method: str, target: str, body: object = None) -> Any:
    with acting_as(credential):
        return Client(here.home, read_s=60).call(method, target, body)
