"""Builds `engines: {streams: …}`: the embedded broker, or a Kafka cluster with TLS and SASL.

The applied configuration holds one string, such as `embedded` or `kafka://k1:9092,k2:9092`. TLS and SASL settings go in
its query (`ClusterConnection.url`), with `${file:…}` or `${secret:…}` for each secret, so the string is safe to store
and display. Addresses copied from the settings of another Kafka client are recognised and get a specific hint.

Read next: `config/cluster_connection.py`, which reads the secrets when a client connects.
"""

import os
import re

from msgspec.structs import replace

from headworks.config.building.addresses import is_host, is_port
from headworks.config.building.declared import Declared
from headworks.config.building.host_checks import Checks
from headworks.config.building.pem_files import pem_problems
from headworks.config.building.private_files import secret_reference
from headworks.config.reading.yaml_nodes import MappingNode, SequenceNode
from headworks.config.schema.streams import Sasl, Streams, Tls
from headworks.config.schema.validate import find_node
from headworks.errors import Refused
from headworks.foundation.addresses import is_loopback
from headworks.foundation.plaintext import hosts_of, require_local
from headworks.model.scheduling import triggers
from headworks.model.specs import UnitSpec
from headworks.streams.kafka.connection import SCHEME, ClusterConnection

KEY_PATH = ("engines", "streams")
SERVERS_MAX = 100
_PROTOCOL = re.compile(r"(SASL_SSL|SSL|SASL_PLAINTEXT|PLAINTEXT)://", re.IGNORECASE)  # as in Kafka's `listeners`
_SASL = 'sasl: {mechanism: SCRAM-SHA-512, username: plant, password: "${file:kafka.password}"}'


def build_streams(declared: Declared, settings: Streams, checks: Checks) -> str:
    """Validate the streams engine, and return it as the applied configuration stores it."""
    if settings == Streams.defaults():
        return "embedded"
    node = find_node(declared.node, KEY_PATH)[0]
    address = settings.servers[0] if settings.servers else ""
    if address.startswith("service:") and not address.removeprefix("service:").isdigit():  # not HOST:PORT
        hint = f"write the broker's address: `{SCHEME}HOST:PORT`"
        declared.refuse(KEY_PATH, "`engines.streams` cannot refer to a provisioned service", hint)
        return "embedded"
    if not isinstance(node, MappingNode | SequenceNode) and not address.startswith(SCHEME):
        _check_address(declared, address)
        return address
    path = (*KEY_PATH, "servers") if isinstance(node, MappingNode) else KEY_PATH
    servers = list[str]()
    for number, text in enumerate(settings.servers):
        addresses = [part.strip() for part in text.removeprefix(SCHEME).split(",")]
        if problem := next(filter(None, map(server_problem, addresses)), None):
            declared.refuse((*path, number), *problem)
        servers += addresses
    if len(servers) > SERVERS_MAX:
        declared.refuse(path, f"too many servers (maximum {SERVERS_MAX})", "list only a few; clients discover the rest")
    tls, sasl = settings.tls, settings.sasl
    _check_tls(declared, tls or Tls(), checks)
    if sasl is not None and tls is None and not sasl.insecure:
        remedy = "set `tls: true` and use a SASL_SSL listener"
        try:
            require_local(hosts_of(SCHEME + ",".join(servers)), remedy, "add `insecure: true`")
        except Refused as error:
            declared.refuse((*KEY_PATH, "sasl"), error.message, error.hint, key=True)
    return _connection(declared, tuple(servers), (tls, sasl), checks).url()


def with_streams(declared: Declared, spec: UnitSpec, streams: str) -> UnitSpec:
    """Give a unit the streams engine. One with a password goes only to the units that are known to use topics."""
    is_known_user = (
        "uses_topics" in declared.settings.model_fields_set
        or spec.stage is not None
        or any(isinstance(trigger, triggers.Data) for trigger in spec.triggers)
    )
    if not is_known_user and not declared.context.report.is_registered and ClusterConnection.from_url(streams).secrets:
        return replace(spec, uses_topics=False)
    return replace(spec, streams=streams) if spec.uses_topics else spec


def _connection(
    declared: Declared, servers: tuple[str, ...], security: tuple[Tls | None, Sasl | None], checks: Checks
) -> ClusterConnection:
    tls, sasl = security
    options = {name: _file(declared, name, getattr(tls, name)) for name in ("ca", "certificate", "key") if tls}
    if tls is not None and tls.key_password:
        options["key_password"] = secret_reference(
            declared, tls.key_password, (*KEY_PATH, "tls", "key_password"), checks, "key.password"
        )
    if sasl is not None:
        options |= {"mechanism": sasl.mechanism, "username": sasl.username}
        options["password"] = secret_reference(
            declared, sasl.password, (*KEY_PATH, "sasl", "password"), checks, "kafka.password"
        )
    return ClusterConnection(servers, tls=tls is not None, check_host=tls is None or tls.check_host, **options)


# --- addresses


def _check_address(declared: Declared, address: str) -> None:
    """Validate `embedded` or `embedded://127.0.0.1:9092`, and reject other schemes."""
    scheme, _, host = address.partition("://")
    if address == "embedded":
        return
    if scheme != "embedded":
        problem = server_problem(address) if _PROTOCOL.match(address) else None
        hint = "allowed: embedded, embedded://127.0.0.1:9092, kafka://host:9092,other:9092"
        declared.refuse(KEY_PATH, *(problem or (f"unsupported streams engine `{address}`", hint)))
    elif "," in host:
        declared.refuse(
            KEY_PATH, "the embedded broker accepts only one address", f"write embedded://{host.partition(',')[0]}"
        )
    elif server_problem(host):
        declared.refuse(KEY_PATH, f"invalid address `{host}`", "write HOST:PORT, such as embedded://127.0.0.1:9092")
    elif not is_loopback(host.rpartition(":")[0].strip("[]")):
        declared.warn(
            KEY_PATH,
            "this listener has no authentication, so any program that can reach it can use the `shared_topics`",
            "use 127.0.0.1, and serve remote clients with TLS and passwords through `broker: {listen: …}`",
        )


def server_problem(text: str) -> tuple[str, str] | None:
    """The message and hint for an invalid server address, or None."""
    _, slashes, rest = text.partition("://")
    if protocol := _PROTOCOL.match(text):
        name = protocol[1].upper()
        parts = [f"servers: [{_PROTOCOL.sub('', text).replace(',', ', ')}]"]
        parts += (["tls: true"] if name.endswith("_SSL") or name == "SSL" else []) + [_SASL] * name.startswith("SASL")
        return f"`{protocol[0]}` is not allowed in a server address", f"write `streams: {{{', '.join(parts)}}}`"
    if slashes:
        return f"invalid address `{text}`", f"write HOST:PORT, such as {rest or 'k1:9092'}"
    if not text:
        return "missing address", "remove the extra comma"
    if text.startswith("embedded"):
        return (
            "`tls` and `sasl` apply only to an external Kafka cluster",
            "specify the cluster: `servers: [k1:9092, k2:9092]`",
        )
    host, _, port = text.rpartition(":")
    if text.count(":") > 1 and not text.startswith("["):
        suggestion = f"[{host}]:{port}" if is_host(f"[{host}]") else f"[{text}]:9092"
        return f"invalid address `{text}`", f'enclose an IPv6 address in brackets and quotes: "{suggestion}"'
    if not host or text.endswith("]"):
        return f"`{text}` has no port", f"write HOST:PORT, such as {text}:9092"
    if not is_host(host):
        return f"`{host}` is not a host name or IP address", "write HOST:PORT, such as k1:9092"
    if not (port.isdecimal() and port.isascii() and is_port(port)):
        return f"invalid address `{text}`", "use a port from 1 to 65535"
    return None


# --- files


def _file(declared: Declared, name: str, text: str) -> str:
    """The absolute path of a file in `tls:`."""
    return os.path.normpath(os.path.join(declared.folder(*KEY_PATH, "tls", name), text)) if text else ""


def _check_tls(declared: Declared, tls: Tls, checks: Checks) -> None:
    if tls.key and not tls.certificate:
        declared.refuse((*KEY_PATH, "tls", "key"), "`key` requires `certificate`", "add `certificate: FILE`")
    if tls.certificate and not tls.key:
        hint = "add `key: FILE`; it may be the same file"
        declared.refuse((*KEY_PATH, "tls", "certificate"), "`certificate` requires `key`", hint)
    if not checks.machine:
        return
    for name in ("ca", "certificate", "key"):
        if problem := next(pem_problems(_file(declared, name, getattr(tls, name))), None):
            declared.refuse((*KEY_PATH, "tls", name), *problem)
