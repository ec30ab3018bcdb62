"""A session with an OPC UA server: connecting, resuming, reading and decoding.

asyncua provides the secure channel and the encoding. Its supervisor is not started, because `subscription.py` decides
whether to resume a session or to replace it.
"""

import asyncio
import logging
import math
import re
import time
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import asynccontextmanager, suppress
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import unquote, urlsplit

import msgspec
from asyncua import ua
from asyncua.client.client import Client
from asyncua.common.node import Node
from asyncua.common.utils import Buffer
from asyncua.crypto import security_policies
from asyncua.crypto.uacrypto import CertProperties, load_certificate
from asyncua.ua.object_ids import ObjectIds
from asyncua.ua.ua_binary import nodeid_from_binary, struct_from_binary
from asyncua.ua.uaerrors import UaError, UaStatusCodeError
from cryptography import x509
from cryptography.exceptions import InvalidSignature

from headworks.connector_api.float32 import float32_text
from headworks.connectors.opcua.declaration import NODE_ID, POLICIES
from headworks.connectors.opcua.runtime.limits import Limits, lowered, status_of
from headworks.connectors.opcua.runtime.revisions import revised_s
from headworks.errors import Unavailable
from headworks.foundation.control_characters import one_line, strip_controls
from headworks.model.records.field_types import FLOAT64, fits
from headworks.model.stage.specs import Address

TIMEOUT_S = 10
SESSION_S = 30  # controllers allow few sessions, so abandoned ones must expire soon
MESSAGE_BYTES_MAX = 16 << 20
CELL_CHARS_MAX = 60
FAILURES = (OSError, ValueError, InvalidSignature, UaError)  # of a session
_CHANNEL_FAILURES = ("BadSecureChannel", "BadTcp", "BadConnectionClosed", "BadCommunicationError")
_NO_TIME_YEAR = 1601
_OMITTED_SERVER = re.compile(r'("NamespaceUri":"(?:[^"\\]|\\.)*","ServerIndex":)0}')
OVERFLOW_BITS = 0x480  # of a status code: the server has dropped earlier changes
Value = float | str | None


class Reading(NamedTuple):
    """`value` is None if the quality is bad."""

    value: Value
    status: str
    source_time: datetime | None = None
    follows_overflow: bool = False

    @property
    def quality(self) -> str:
        """The severity of the status code."""
        return _quality(self.status)


class Circumstances(NamedTuple):
    """A `Reading` without its value. The readings of one scan share it."""

    status: str
    source_time: datetime | None = None
    follows_overflow: bool = False

    @classmethod
    def of(cls, reading: Reading) -> Circumstances:
        return cls(*reading[1:])

    @property
    def quality(self) -> str:
        """The severity of the status code."""
        return _quality(self.status)


def _quality(status: str) -> str:
    if status == "Good":
        return "good"
    return next((word for word in ("good", "uncertain") if status.lower().startswith(word)), "bad")


def stored_value(value: Value) -> Value:
    """Booleans are 0 and 1, and an integer that a float cannot hold is text."""
    if not isinstance(value, int):
        return value
    return int(value) if abs(value) < 1 << 32 or fits(value, FLOAT64) else str(value)


def decode(data: ua.DataValue) -> Reading:
    """Values other than finite numbers and booleans become text."""
    code, variant = (data.StatusCode or ua.StatusCode()).value, data.Value or ua.Variant()
    value, status = variant.Value, ua.StatusCode(code & 0xFFFF0000)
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
        value = _text_of(value)
    if isinstance(value, str):
        value = value.encode(errors="replace").decode()  # asyncua keeps invalid bytes as surrogates
    source_time = data.SourceTimestamp if data.SourceTimestamp and data.SourceTimestamp.year > 1601 else None
    return Reading(value, name, source_time, code & OVERFLOW_BITS == OVERFLOW_BITS)


def _text_of(value: object) -> str:
    """Arrays and structures are JSON. An ExpandedNodeId with only a URI has the server `null`, not asyncua's 0."""
    plain = msgspec.to_builtins(value, enc_hook=str)
    if isinstance(plain, str):
        return plain
    return _OMITTED_SERVER.sub(r"\1null}", msgspec.json.encode(plain).decode())


class OpcUaSession:
    """Its methods raise `FAILURES`."""

    def __init__(self, address: Address) -> None:
        logging.getLogger("asyncua").setLevel(logging.CRITICAL)
        url = f"{address.place}{'' if urlsplit(address.place).port else ':4840'}{address.resource}"
        self.address = address
        self.limits = Limits()
        self.was_resumed = False
        self.client = Client(url, timeout=TIMEOUT_S)
        self.client.name = self.client.description = "Headworks"
        self.client.session_timeout = SESSION_S * 1000
        self.client.max_messagesize = MESSAGE_BYTES_MAX

    @property
    def timeout_s(self) -> float:
        """How long the server keeps the session without a request."""
        return revised_s(self.client.session_timeout, SESSION_S)

    async def open(self) -> None:
        """Create the session, and read the server's capabilities."""
        if "certificate" in self.address.options:
            await _secure(self.client, self.address)
        await self._open_channel()
        await self.client.create_session()
        await self._activate()
        with suppress(UaStatusCodeError):  # rejected requests reveal the limits too
            await self._read_capabilities()

    async def resume(self) -> None:
        """Move the session, with its subscriptions, to a new connection."""
        self.drop_connection()
        await self._open_channel()
        await self._activate()
        self.was_resumed = True

    def drop_connection(self) -> None:
        """A graceful close could wait for a dead network, and then mark the next connection as lost."""
        if (protocol := self.client.uaclient.protocol) and protocol.transport:
            protocol.on_connection_lost = None
            protocol.transport.abort()
        self.client.disconnect_socket()

    async def close(self) -> None:
        """Delete the session and its subscriptions, if the server is reachable."""
        try:
            await self.client.disconnect()
        finally:
            self.drop_connection()

    async def keep_alive(self) -> None:
        """Probe the server and renew the secure channel, until either fails."""
        renewed_at = time.monotonic()
        while True:
            lifetime_s = revised_s(self.client.secure_channel_timeout, math.inf)
            await asyncio.sleep(min(TIMEOUT_S, self.timeout_s / 3, lifetime_s / 8))
            if time.monotonic() - renewed_at >= lifetime_s * 3 / 4:
                renewed_at = time.monotonic()
                await self.client.open_secure_channel(renew=True)
            await self.read([self.client.nodes.server_state])

    async def send(self, request: object, timeout_s: float | None = None) -> Buffer:
        """The undecoded body of a successful response. A timeout of 0 waits forever."""
        services: Any = self.client.uaclient.session
        data: Buffer = await services._send_request(request, timeout_s)
        nodeid_from_binary(data)
        struct_from_binary(ua.ResponseHeader, data).ServiceResult.check()
        return data

    async def nodes_of(self, node_ids: Sequence[str]) -> list[Node | None]:
        """None for an unknown namespace. Namespace indexes can change with every restart of the server."""
        namespaces, nodes = await self.client.get_namespace_array(), list[Node | None]()
        for text in node_ids:
            if not (match := NODE_ID.fullmatch(text)):  # a browsed one
                nodes.append(None)
                continue
            uri = match["uri"] or self.address.options.get("namespace") or namespaces[0]
            index = match["index"] or (str(namespaces.index(uri)) if uri in namespaces else "")
            nodes.append(self.client.get_node_from_string(f"ns={index};{match['identifier']}") if index else None)
        return nodes

    def node_at(self, target: ua.NodeId) -> Node | None:
        """The target of a reference, or None if it is on another server.

        A server may add the URI of the namespace to its index. asyncua refuses to encode such an id in a request.
        """
        if isinstance(target, ua.ExpandedNodeId) and target.ServerIndex:
            return None
        return self.client.get_node(ua.NodeId(target.Identifier, target.NamespaceIndex, target.NodeIdType))

    async def read(self, nodes: Sequence[Node | None]) -> list[Reading]:
        """The current values."""
        known = [node for node in nodes if node]
        results = await self.limits.read.send(known, self.client.read_attributes)
        readings = {
            node: Reading(None, result.name) if isinstance(result, ua.StatusCode) else decode(result)
            for node, result in zip(known, results, strict=True)
        }
        return [readings[node] if node else Reading(None, "BadNodeIdUnknown") for node in nodes]

    async def server_time(self, number: int = ObjectIds.Server_ServerStatus_CurrentTime) -> datetime | None:
        """The current time, or that of another standard node. None if the server does not report it."""
        with suppress(UaStatusCodeError):
            value = await self.client.get_node(ua.NodeId(number)).read_value()
            if isinstance(value, datetime) and value.year > _NO_TIME_YEAR:
                return value
        return None

    async def _open_channel(self) -> None:
        """A tunnel can accept a connection and close it at once. asyncua would still wait for a response to Hello."""
        await self.client.connect_socket()
        if (protocol := self.client.uaclient.protocol) is None or protocol.is_closed:
            raise ConnectionError("the connection was closed")
        await self.client.send_hello()
        await self.client.open_secure_channel()

    async def _activate(self) -> None:
        url = urlsplit(self.address.place)
        await self.client.activate_session(
            url.username and unquote(url.username), url.password and unquote(url.password)
        )

    async def _read_capabilities(self) -> None:
        numbers = (
            ObjectIds.Server_ServerCapabilities_OperationLimits_MaxNodesPerRead,
            ObjectIds.Server_ServerCapabilities_OperationLimits_MaxMonitoredItemsPerCall,
            ObjectIds.Server_ServerCapabilities_MaxBrowseContinuationPoints,
            ObjectIds.Server_ServerCapabilities_MaxMonitoredItemsPerSubscription,
        )
        nodes = [self.client.get_node(ua.NodeId(number)) for number in numbers]
        per_read, per_call, continuation_points, per_subscription = await self.read(nodes)
        limits = self.limits
        limits.read.size = lowered(limits.read.size, per_read.value)
        limits.monitor.size = lowered(limits.monitor.size, per_call.value)
        limits.browse_requests = lowered(limits.browse_requests, continuation_points.value)
        limits.subscription_items = lowered(limits.subscription_items, per_subscription.value)


@asynccontextmanager
async def connected(address: Address) -> AsyncIterator[OpcUaSession]:
    """A session. All its failures are raised as Unavailable."""
    session = OpcUaSession(address)
    try:
        await session.open()
        yield session
    except FAILURES as error:
        raise unavailable(address, error) from error
    finally:
        await session.close()


def unavailable(address: Address, error: Exception) -> Unavailable:
    """Explain one of the `FAILURES`."""
    cause = printable(getattr(error, "strerror", None) or str(error) or type(error).__name__, 200)
    if isinstance(error, TimeoutError):
        cause = f"no response within {TIMEOUT_S} s"
        cause += "; a server also ignores requests for another `server_certificate`" * ("key" in address.options)
    hint = "check the address, the login and the security options, and that the server trusts `certificate`"
    return Unavailable(f"cannot read {address.shown}: {cause}", hint=hint)


def is_interruption(error: Exception) -> bool:
    """Whether only the connection has failed, so that the server may still have the session."""
    if isinstance(error, UaStatusCodeError):
        return status_of(error).name.startswith(_CHANNEL_FAILURES)
    return isinstance(error, OSError)


def concerns_session(error: UaStatusCodeError) -> bool:
    """Whether any other request would fail too."""
    return is_interruption(error) or status_of(error).name.startswith(("BadSession", "BadShutdown", "BadServerHalted"))


async def cancel_all(tasks: Collection[asyncio.Task[Any]]) -> None:
    """Cancel concurrent requests, and wait until they have ended."""
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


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
    except (OSError, ValueError, TypeError, AttributeError, IndexError, UaError, x509.ExtensionNotFound) as error:
        cause = (
            error if isinstance(error, OSError) else "it needs an unencrypted RSA key, and a URI as alternative name"
        )
        raise Unavailable(f"cannot use the certificate for {address.shown}: {cause}") from error


def printable(value: Any, chars_max: int = CELL_CHARS_MAX) -> str:
    """A value from the server as one short line."""
    return strip_controls(one_line("" if value is None else str(value)))[:chars_max]
