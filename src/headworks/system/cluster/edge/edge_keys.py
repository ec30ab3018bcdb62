"""The keys of the cluster store that an edge node may read and write. Pure. Everything else is denied.

Servers trust the entries that they read, so each value from an edge node is validated before it is stored.

Enforced by `edge_store.py`.
"""

import re
import zlib
from collections.abc import Callable, Mapping
from typing import Annotated, Any, NamedTuple, get_args

import msgspec
from msgspec.structs import replace

from headworks.errors import Denied, Refused
from headworks.model.cluster.assignments import NodeReport
from headworks.model.cluster.edge_access import EdgeGrant
from headworks.model.cluster.fleet import CheckIn
from headworks.model.cluster.name_claims import SLOT_CHARS, WaitingCopy
from headworks.model.cluster.remote_dependencies import LastReached, NodeInstances, Reached
from headworks.model.scheduling.triggers import Condition
from headworks.names import is_instance, split_run, unit_of
from headworks.nodes.identity import edge_denied
from headworks.system.cluster.apps.app_registry import ACCESS, KINDS
from headworks.system.cluster.members import Alive
from headworks.system.cluster.mirror import decode, encode

VALUE_BYTES_MAX = 1 << 20  # uncompressed
OPERATOR_MARKS = ("on_hold", "stopped", "started")  # the leader passes these on to other nodes
DEPTH_MAX = 32
NUMBER_MAX = 1 << 63

# Readable keys, by their first segment. The second segment is a node or an app.
SERVER_PREFIXES = frozenset({"node", "alive", "serves", "awaited"})  # and of the edge node itself
OWN_PREFIXES = frozenset({"share", "report", "orphan", "joining", "checkin", "claim", "chosen", "sealed"})
APP_PREFIXES = frozenset({"reached", "told"})
DEPENDS_ON_GRANT = frozenset({"", "app", "serves", *APP_PREFIXES})


class _OwnTopics(msgspec.Struct):
    node: str


_NODE, _UNIT = r"(?P<node>[^/]+)", r"(?P<unit>[^/]+/[^/.]+)"
_CONDITION = rf"(?:\.[0-9]{{1,3}})?/(?:{'|'.join(get_args(Condition))})"
# Writable keys with the types of their values. A key without a type may only be deleted.
WRITABLE: Mapping[str, Any] = {
    f"/alive/{_NODE}": Alive,
    f"/checkin/{_NODE}": CheckIn,
    f"/claim/{_NODE}/[0-9a-f]{{{SLOT_CHARS}}}": WaitingCopy,
    f"/report/{_NODE}": NodeReport,
    f"/awaited/{_NODE}": NodeInstances,
    f"/orphan/{_NODE}": dict[str, Annotated[int, msgspec.Meta(ge=0, le=1_000_000)]],
    f"/topics/own/{_NODE}": _OwnTopics,
    f"/node/{_NODE}": None,
    f"/joining/{_NODE}": None,
    f"/sealed/{_NODE}/[^/]+": None,
    f"/reached/{_UNIT}{_CONDITION}": Reached,
    f"/told/{_UNIT}{_CONDITION}/[01]": LastReached,
}


class EdgeKeys(NamedTuple):
    """The rules for one edge node."""

    node: str
    grant: EdgeGrant
    is_server: Callable[[str], bool]

    def may_read(self, key: str) -> bool:
        """Whether the node may see this key."""
        _, kind, owner, item, *_ = f"{key}///".split("/")
        if kind in SERVER_PREFIXES or kind in OWN_PREFIXES:
            return owner == self.node or (kind in SERVER_PREFIXES and self.is_server(owner))
        if kind == "topics":
            return owner != "own" or item == self.node
        return owner in self.grant.apps and (
            kind in APP_PREFIXES or (kind == "app" and item in KINDS and item != ACCESS)
        )

    def readable(self, key: str, value: bytes) -> bytes:
        """The part of a visible value that concerns the node."""
        if not value or not key.startswith("/serves/"):
            return value
        served = decode(value, dict[str, Any])
        return encode({entry: publish for entry, publish in served.items() if self.grant.may_connect(entry)})

    def check_write(self, key: str, value: bytes | None) -> bytes:
        """Return the value to store, or raise Denied or Refused. A value of None is a deletion."""
        for pattern, kind in WRITABLE.items():
            owner = match.groupdict() if (match := re.fullmatch(pattern, key)) else {}
            if owner.get("node") == self.node or owner.get("unit") in self.grant.units:
                if value is None:
                    return b""
                if kind is not None:
                    return self._validated(key, value, kind, owner.get("unit", ""))
        raise self.denied(f"write {key}")

    def denied(self, action: str) -> Denied:
        """The error for an action that the node may not perform."""
        return edge_denied(self.node, action)

    def _validated(self, key: str, data: bytes, kind: Any, unit: str) -> bytes:
        try:
            is_plain = data.startswith(b"{") or kind is Alive  # heartbeats are never compressed
            text = data if is_plain else zlib.decompressobj().decompress(data, VALUE_BYTES_MAX)
            if len(text) >= VALUE_BYTES_MAX or not _is_bounded(msgspec.json.decode(text), DEPTH_MAX):
                raise ValueError("a size, number or nesting depth exceeds its limit")
            value = msgspec.json.decode(text, type=kind)
            if isinstance(value, NodeReport) and min(value.memory_bytes or 0, value.cpus or 0) < 0:
                raise ValueError("a capacity is negative")
            if not self._is_own(value, unit):
                raise ValueError("it describes another node or unit")
        except (ValueError, msgspec.DecodeError, zlib.error, RecursionError) as error:
            raise Refused(f"cannot write {key}: invalid value ({str(error)[:200]})") from None
        if isinstance(value, NodeReport) and (restricted := self._restricted(value)) != value:
            return encode(restricted)
        return data

    def _restricted(self, report: NodeReport) -> NodeReport:
        """Drop claims about other units. They are no error: the node may still be stopping a unit that it has lost."""

        def granted(app: str, instances: tuple[str, ...]) -> tuple[str, ...]:
            return tuple(name for name in instances if f"{app}/{name.partition('.')[0]}" in self.grant.units)

        apps = {
            app: replace(state, **{mark: granted(app, getattr(state, mark)) for mark in OPERATOR_MARKS})
            for app, state in report.apps.items()
            if app in self.grant.apps
        }
        return replace(report, apps=apps)

    def _is_own(self, value: object, unit: str) -> bool:
        match value:
            case NodeInstances():
                return all(
                    instance.node == self.node
                    and is_instance(instance.name)
                    and unit_of(instance.name) in self.grant.units
                    for instance in value.instances
                )
            case Reached():
                name, number = split_run(value.run)
                return is_instance(name) and unit_of(name) == unit and bool(re.fullmatch(r"[0-9]{1,18}", number))
            case _OwnTopics():
                return value.node == self.node
        return True


def _is_bounded(value: object, depth: int) -> bool:
    if isinstance(value, dict | list):
        children = value.values() if isinstance(value, dict) else value
        return depth > 0 and all(_is_bounded(child, depth - 1) for child in children)
    return not isinstance(value, int | float) or abs(value) < NUMBER_MAX
