"""Refuses addresses that would reveal a credential, in the stored configuration or on the network.

These checks are made only when a file is applied or deployed. A unit that was accepted earlier keeps running, and a
registered release can be loaded again.
"""

from collections.abc import Callable

from headworks.config.building.declared import Declared, KeyPath
from headworks.config.inline_secrets import has_literal_password
from headworks.errors import Refused

LITERAL_PASSWORD = (
    "a literal password is not allowed because the configuration is stored and displayed",
    "run `hw secret set NAME`, and write ${secret:NAME} in its place; an `@` in a path is written %40",
)


def check_literal_password(declared: Declared, path: KeyPath, address: str) -> None:
    """Refuse a password that is not a reference to a secret."""
    if has_literal_password(address) and not declared.context.report.is_registered:
        declared.refuse(path, *LITERAL_PASSWORD)


def admitted(declared: Declared, path: KeyPath, address: str, admit: Callable[[str], str]) -> str:
    """The address without its opt-out. `admit` applies `foundation/plaintext.py` to one kind of address."""
    try:
        return admit(address)
    except Refused as error:
        if not declared.context.report.is_registered:
            declared.refuse(path, error.message, error.hint)
        return address
