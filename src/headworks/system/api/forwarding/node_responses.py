"""Prepares responses for other nodes, by qualifying names with this node's name and redacting secrets.

Users of the calling node may have fewer privileges, and its console cannot redact this node's secrets, so these never
leave the node. Program output is otherwise unchanged.
"""

import asyncio
import re
from collections.abc import Iterable
from typing import Any

import msgspec
from starlette.responses import Response

from headworks.foundation.http_server import json_response
from headworks.model.events import is_shared_alert
from headworks.names import app_of, on_node
from headworks.system.api.context import ApiContext
from headworks.system.api.deployment import cluster_apps

# fields with the name of a unit, an instance or a run
NAME_FIELDS = {"run", "unit", "instance", "about", "output_of", "id"}
PROGRAM_FIELDS = {"output", "stderr", "lines", "arguments"}  # fields with program output or arguments
EVENT = {"about", "text", "kind"}  # fields that identify an event …
REQUEST = {"id", "verb", "targets"}  # … a request …
UNIT = {"app", "name", "instance", "wanted"}  # … and an entry of `hw.ps/1`
DEVICE = {"key", "stage", "readings"}  # fields that identify a device, whose key and units (`l/s`) only look like names
DEVICE_FIELDS = {"labels", "keys", "states", "devices"}  # likewise, mappings with the keys and labels of devices
OF_FILES = "spec"  # the field with user-written configuration
_NAME = re.compile(r"[\w-]+/[\w-]+(?:\.\d+)?(?:#\d+)?", re.ASCII)


async def for_node(context: ApiContext, response: Any, status: int) -> Response:
    """Build the redacted and qualified response for another node."""
    assert context.nodes.identity is not None
    known, secrets, settings = context.controller.state.instances, context.secrets, hasattr(response, OF_FILES)
    cluster_notes = cluster_apps.notes(context) if hasattr(response, "upgrades") else ()
    marks = Marks(context.nodes.identity.name, {app_of(name) for name in known}, cluster_notes)

    def prepared() -> Any:
        plain = msgspec.to_builtins(response)
        redactor = secrets.redactor()
        if settings or redactor.has_known(msgspec.json.encode(plain).decode()):
            plain = redactor.cleaned(plain, settings=settings)
        return marks.marked(plain)

    return json_response(await asyncio.to_thread(prepared), status)


class Marks:
    """Appends this node's name to the names of its units. `apps` lists the node's apps.

    Cluster-wide conditions, their events and the texts in `cluster_notes` stay as they are, because their units may run
    anywhere. So do the events of other nodes' alerts, which already name their node.
    """

    def __init__(self, node: str, apps: Iterable[str], cluster_notes: Iterable[str] = ()) -> None:
        self._node, self._cluster_notes = node, frozenset(cluster_notes)
        named = "|".join(map(re.escape, sorted(apps)))
        self._in_text = re.compile(
            rf"(?<![\w./@-])(?:{named})/[\w-]+(?:\.\d+)?(?:#\d+)?(?![\w/@-]|\.\w)" if named else r"(?!)", re.ASCII
        )

    def marked(self, value: Any, field: str = "") -> Any:
        """Return the value with qualified names. `field` is the key that holds it."""
        if isinstance(value, str):
            if "/" not in value:
                return on_node(value, self._node) if field == "request" and value else value
            if field in NAME_FIELDS and _NAME.fullmatch(value):
                return on_node(value, self._node)
            is_verbatim = field in PROGRAM_FIELDS or value in self._cluster_notes
            return value if is_verbatim else self._in_text.sub(rf"\g<0>@{self._node}", value)
        if isinstance(value, list | tuple):
            return [self.marked(item, field) for item in value]
        if isinstance(value, dict) and field != OF_FILES:
            if value.keys() >= DEVICE or field in DEVICE_FIELDS or value.get("cluster_wide") is True:
                return value
            if value.keys() >= EVENT and is_shared_alert(value.get("data") or {}):
                return value
            if field in PROGRAM_FIELDS:
                return {name: self.marked(item, name if name in NAME_FIELDS else field) for name, item in value.items()}
            marked = {self.marked(name): self.marked(item, name) for name, item in value.items()}
            if value.keys() >= EVENT and marked["about"] == value["about"]:  # `platform`, `storage:/var`, an ID
                subject = marked["about"] = on_node(value["about"], self._node)
                marked["text"] = re.sub(f"^{re.escape(value['about'])}(?![\\w-])", subject, marked["text"])
            elif value.keys() >= REQUEST:
                marked["id"] = on_node(value["id"], self._node)
            elif value.keys() >= UNIT:
                marked |= {"node": self._node, "here": False}
            return marked
        return value
