"""Validates the cluster store addresses that `engines: {store: …}` and `hw store move` accept.

    postgresql://plant:${secret:db}@db1,db2/plant      etcd://k1:2379,k2:2379      zookeeper://zk1,zk2,zk3/plant

An address is stored and displayed, so passwords must be references, which `secrets.py` expands. Only the syntax is
checked here; the engine validates the rest when it connects.
"""

import re
from collections.abc import Iterator
from importlib.util import find_spec
from urllib.parse import parse_qsl

from headworks.foundation import installer
from headworks.foundation.client_tls import FILE_OPTIONS
from headworks.foundation.plaintext import admit_plaintext
from headworks.foundation.postgresql_tls import VERIFIED, has_tls_mode, servers_of

EMBEDDED = "embedded"
CLIENTS = {  # scheme → the extra that it requires, and a module that shows whether the extra is installed
    "postgresql": ("postgresql", "psycopg"),
    "postgres": ("postgresql", "psycopg"),
    "etcd": ("", ""),
    "zookeeper": ("zookeeper", "kazoo"),
}
EXAMPLES = "embedded, postgresql://USER@HOST/DATABASE, etcd://HOST:2379,HOST:2379, zookeeper://HOST,HOST"
_REFERENCE = re.compile(r"\$\{[^{}]*\}")


def address_problems(address: str) -> Iterator[tuple[str, str]]:
    """Yield a message and a hint for each error in an address. Neither ever contains a password."""
    scheme, separator, rest = address.partition("://")
    if address == EMBEDDED:
        return
    if not separator or scheme not in CLIENTS:
        shown = f"{scheme}://…" if separator else re.split(r"[\s:@=]", address)[0]
        yield f"unsupported cluster store `{shown}`", f"allowed: {EXAMPLES}"
        return
    location, _, query = _REFERENCE.sub("$", rest).partition("?")
    login, _, location = location.rpartition("@")
    password = login.partition(":")[2] or dict(parse_qsl(query)).get("password", "")
    if password.strip("$"):
        hint = f"run `hw secret set store` and write {scheme}://USER:${{secret:store}}@HOST"
        yield "a literal password is not allowed because the configuration is stored and displayed", hint
    hosts = location.partition("/")[0]
    if re.search(r"\s", rest) or (not hosts and not scheme.startswith("postgres")):
        yield f"the {scheme} address has no host", f"allowed: {EXAMPLES}"


def admit_store(address: str) -> str:
    """Return a valid address without its opt-out. Raises Refused if it exposes credentials.

    Unlike a stage, the store does not default to `verify-full`: nodes that cannot reach it cannot be reconfigured.
    """
    if address.startswith("postgres"):
        remedy = f"add `sslmode={VERIFIED}`"
        return address if has_tls_mode(address) else admit_plaintext(address, remedy, hosts=servers_of(address))
    options = dict(parse_qsl(address.partition("?")[2]))
    has_tls = options.get("tls", "true" if options.keys() & FILE_OPTIONS else "false") == "true"
    return address if has_tls else admit_plaintext(address, "add `tls=true`")


def missing_client(address: str) -> tuple[str, str] | None:
    """If the driver for an address is not installed, return a message and the command that installs it."""
    scheme = address.partition("://")[0]
    extra, module = CLIENTS.get(scheme, ("", ""))
    if not module or find_spec(module) is not None:
        return None
    return f"the {scheme} driver is not installed", installer.install_command(extra)
