"""Read-only access to an OPC UA server through asyncua: connecting, decoding and browsing."""

from __future__ import annotations

import asyncio
import logging
import math
from collections import deque
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import msgspec
from asyncua import ua
from asyncua.client.client import Client
from asyncua.common.node import Node
from asyncua.crypto import security_policies
from asyncua.crypto.uacrypto import CertProperties, load_certificate
from asyncua.ua.object_ids import ObjectIds
from asyncua.ua.uaerrors import UaError, UaStatusCodeError
from cryptography import x509
from cryptography.exceptions import InvalidSignature

from headworks.connectors.float32 import float32_text
from headworks.connectors.opcua.declaration import NODE_ID, POLICIES
from headworks.errors import Unavailable
from headworks.foundation.control_characters import one_line, strip_controls
from headworks.model.field_types import FLOAT64, fits
from headworks.model.stages import Address

TIMEOUT_S = 10
SESSION_MS = 30_000  # controllers allow few sessions, so abandoned ones must expire soon
MESSAGE_BYTES_MAX = 16 << 20
REQUEST_NODES_MAX = 100  # small servers reject larger requests
BROWSED_NODES_MAX, CELL_CHARS_MAX = 1000, 60
BROWSE_REQUESTS_MAX = 4  # in flight
_NO_TIME_YEAR = 1601
OVERFLOW_BITS = 0x480  # of a status code: the server has dropped earlier changes


class Reading(NamedTuple):
    """`value` is None if the quality is bad."""

    value: float | str | None
    status: str
    source_time: datetime | None = None
    follows_overflow: bool = False

    @property
    def quality(self) -> str:
        """The severity of the status code."""
        if self.status == "Good":
            return "good"
        return next((word for word in ("good", "uncertain") if self.status.lower().startswith(word)), "bad")

    @property
    def stored_value(self) -> float | str | None:
        """Booleans are 0 and 1, and an integer that a float cannot hold is text."""
        if not isinstance(value := self.value, int):
            return value
        return int(value) if abs(value) < 1 << 32 or fits(value, FLOAT64) else str(value)


def decode(data: ua.DataValue) -> Reading:
    """Values other than finite numbers and booleans become text."""
    code, variant = (data.StatusCode or ua.StatusCode()).value, data.Value or ua.Variant()
    value, status = variant.Value, ua.StatusCode(ua.UInt32(code & 0xFFFF0000))
    name = status.name
    if status.is_bad():
        value = None
    elif isinstance(value, ua.ExtensionObject):
        value, name = None, "BadDataTypeIdUnknown"
    elif isinstance(value, float) and not math.isfinite(value):
        value, name = None, "BadOutOfRange"
    elif isinstance(value, float) and variant.VariantType == ua.VariantType.Float:
        value = float(float32_text(value))
    elif isinstance(value, ua.LocalizedText):
        value = value.Text
    elif not isinstance(value, int | float | str | None):
        plain = msgspec.to_builtins(value, enc_hook=str)
        value = plain if isinstance(plain, str) else msgspec.json.encode(plain).decode()
    if isinstance(value, str):
        value = value.encode(errors="replace").decode()  # asyncua keeps invalid bytes as surrogates
    source_time = data.SourceTimestamp if data.SourceTimestamp and data.SourceTimestamp.year > 1601 else None
    return Reading(value, name, source_time, code & OVERFLOW_BITS == OVERFLOW_BITS)


@asynccontextmanager
async def connected(address: Address) -> AsyncIterator[Client]:
    """A session. All its failures are raised as Unavailable."""
    logging.getLogger("asyncua").setLevel(logging.CRITICAL)
    url = f"{address.place}{'' if urlsplit(address.place).port else ':4840'}{address.resource}"
    client = Client(url, timeout=TIMEOUT_S, watchdog_intervall=TIMEOUT_S)
    client.name = client.description = "Headworks"
    client.session_timeout, client.max_messagesize = SESSION_MS, MESSAGE_BYTES_MAX
    try:
        if "certificate" in address.options:
            await _secure(client, address)
        async with client:
            yield client
    except (OSError, ValueError, InvalidSignature, UaError) as error:
        cause = _cell(getattr(error, "strerror", None) or str(error) or type(error).__name__, 200)
        if isinstance(error, TimeoutError):
            cause = f"no response within {TIMEOUT_S} s"
            cause += "; a server also ignores requests for another `server_certificate`" * ("key" in address.options)
        hint = "check the address, the login and the security options, and that the server trusts `certificate`"
        raise Unavailable(f"cannot read {address.shown}: {cause}", hint=hint) from error


async def _secure(client: Client, address: Address) -> None:
    """A server requires the application URI to be that of the client's certificate."""
    options, files = address.options, []
    try:
        for name in ("certificate", "key", "server_certificate"):
            content = Path(options[name]).read_bytes()
            files.append(CertProperties(content, "pem" if b"-----BEGIN" in content else "der"))
        certificate = await load_certificate(files[0].path_or_content, files[0].extension)
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        client.application_uri = names.get_values_for_type(x509.UniformResourceIdentifier)[0]
        policy = getattr(security_policies, f"SecurityPolicy{options.get('policy', POLICIES[0])}")
        mode = ua.MessageSecurityMode[options.get("mode", "SignAndEncrypt")]
        await client.set_security(policy, files[0], files[1], server_certificate=files[2], mode=mode)
    except (OSError, ValueError, TypeError, AttributeError, IndexError, x509.ExtensionNotFound) as error:
        cause = (
            error if isinstance(error, OSError) else "it needs an unencrypted RSA key, and a URI as alternative name"
        )
        raise Unavailable(f"cannot use the certificate for {address.shown}: {cause}") from error


async def nodes_of(client: Client, address: Address, node_ids: Sequence[str]) -> list[Node | None]:
    """None for an unknown namespace. Namespace indexes can change with every restart of the server."""
    namespaces, nodes = await client.get_namespace_array(), list[Node | None]()
    for text in node_ids:
        if not (match := NODE_ID.fullmatch(text)):  # a browsed one
            nodes.append(None)
            continue
        uri = match["uri"] or address.options.get("namespace") or namespaces[0]
        index = match["index"] or (str(namespaces.index(uri)) if uri in namespaces else "")
        if not index:
            nodes.append(None)
        elif match["identifier"].startswith("s="):  # asyncua would split it at semicolons
            nodes.append(client.get_node(ua.NodeId(ua.String(match["identifier"][2:]), ua.Int16(int(index)))))
        else:
            nodes.append(client.get_node(f"ns={index};{match['identifier']}"))
    return nodes


async def read(client: Client, nodes: Sequence[Node | None]) -> list[Reading]:
    """The current values."""
    known, values = [node for node in nodes if node], list[ua.DataValue]()
    for start in range(0, len(known), REQUEST_NODES_MAX):
        values += await client.read_attributes(known[start : start + REQUEST_NODES_MAX])
    readings = dict(zip(known, map(decode, values), strict=True))
    return [readings[node] if node else Reading(None, "BadNodeIdUnknown") for node in nodes]


async def server_time(client: Client) -> datetime | None:
    """None if the server does not tell."""
    with suppress(UaStatusCodeError):
        value = await client.get_node(ua.NodeId(ua.Int32(ObjectIds.Server_ServerStatus_CurrentTime))).read_value()
        if isinstance(value, datetime) and value.year > _NO_TIME_YEAR:
            return value
    return None


async def walk(
    client: Client, address: Address, option: str, nodes_max: int, *, with_properties: bool
) -> tuple[dict[Node, tuple[str, ...]], bool]:
    """The paths of the nearest variables below the node in an option, and whether those are all.

    The standard namespace is skipped.
    """
    (root,) = await nodes_of(client, address, [address.options.get(option, "ns=0;i=85")])
    if root is None:
        raise ConnectionError(f"the server does not have the namespace of `{option}`")
    paths: dict[Node, tuple[str, ...]] = {root: ()}
    queue, variables = deque([root]), []
    has_property = ua.NodeId(ua.Int32(ObjectIds.HasProperty))
    while queue and len(paths) < nodes_max:
        parents = [queue.popleft() for _ in range(min(len(queue), BROWSE_REQUESTS_MAX))]
        responses = await asyncio.gather(*(parent.get_children_descriptions() for parent in parents))
        for parent, children in zip(parents, responses, strict=True):
            for child in children:
                node = client.get_node(child.NodeId)
                is_wanted = child.NodeId.NamespaceIndex and (with_properties or child.ReferenceTypeId != has_property)
                if is_wanted and node not in paths and len(paths) < nodes_max:
                    paths[node] = (*paths[parent], child.BrowseName.Name or "")
                    queue.append(node)
                    if child.NodeClass == ua.NodeClass.Variable:
                        variables.append(node)
    return {node: paths[node] for node in variables}, not queue


def node_id_text(node: Node, namespaces: Sequence[str]) -> str:
    """The id with the URI of its namespace, if possible."""
    index = node.nodeid.NamespaceIndex
    node_id = ua.NodeId(node.nodeid.Identifier, ua.Int16(0), node.nodeid.NodeIdType).to_string()
    has_uri = index < len(namespaces) and ";" not in namespaces[index]
    return f"nsu={namespaces[index]};{node_id}" if has_uri else f"ns={index};{node_id}"


async def browse(client: Client, address: Address) -> tuple[list[list[str]], bool]:
    """A table of the nearest variables, and whether it is complete."""
    paths, is_complete = await walk(client, address, "browse", BROWSED_NODES_MAX, with_properties=True)
    namespaces, rows = await client.get_namespace_array(), []
    for node, reading in zip(paths, await read(client, list(paths)), strict=True):
        path, node_id = "/".join(("", *paths[node])), node_id_text(node, namespaces)
        rows.append([_cell(path, 200), _cell(node_id, 5000), _cell(reading.value), reading.status])
    return [["PATH", "NODE ID", "VALUE", "STATUS"], *sorted(rows)], is_complete


def _cell(value: Any, chars_max: int = CELL_CHARS_MAX) -> str:
    return strip_controls(one_line("" if value is None else str(value)))[:chars_max]
