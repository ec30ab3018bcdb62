"""Builds the address of the cluster store from `engines: {store: …}`: embedded, or an external server."""

from pathlib import Path

from headworks.config.building.credentials import admitted
from headworks.config.building.declared import Declared
from headworks.config.building.host_checks import Checks
from headworks.config.reading.variables import late_references
from headworks.config.secrets import private_problem, secret_hint, secret_problem
from headworks.config.store_address import address_problems, admit_store, missing_client
from headworks.foundation import installer

KEY_PATH = ("engines", "store")


def build_store(declared: Declared, written: str, checks: Checks) -> str:
    """Validate the address and return it with its password references unexpanded."""
    address = declared.text(written, *KEY_PATH, secrets=True)
    if address.startswith("service:"):
        hint = "all nodes need the store before bindings work; write the address of a server that they can reach"
        declared.refuse(KEY_PATH, "`engines.store` cannot refer to a provisioned service", hint)
        return address
    for message, hint in address_problems(address):
        declared.refuse(KEY_PATH, message, hint)
        return address
    address = admitted(declared, KEY_PATH, address, admit_store)
    if checks.machine and (missing := missing_client(address)) and not installer.can_install():
        declared.refuse(KEY_PATH, *missing)
    if checks.home is not None:
        for kind, name in late_references(address):
            problem = secret_problem(checks.home, name) if kind == "secret" else private_problem(Path(name))
            if problem:
                hint = f"store the password in {name} and run `chmod 600 {name}`"
                declared.refuse(KEY_PATH, problem, secret_hint(checks.home, name) if kind == "secret" else hint)
    return address
