"""An MQTT subscription as a source. Implemented in `stage/mqtt.py`."""

from __future__ import annotations

import re
from collections.abc import Collection
from functools import partial
from urllib.parse import unquote

from headworks.connectors.declaration import COMMIT_INTERVAL_S, Connector, Problem, Scheme, split_path
from headworks.connectors.servers import TLS_OPTIONS, server_problem
from headworks.model.stages import Address

FILTER_BYTES_MAX = 512  # the filter is stored with the position
_FILTER = re.compile(r"(?:(?:\+|[^/+#]*)/)*(?:[+#]|[^/+#]*)")
_CLIENT_ID = re.compile(r"[!-~]{1,128}")


def _parse(scheme: str, text: str, declared: Collection[str]) -> Address:
    """`#` is a wildcard, not the start of a fragment."""
    url, options = split_path(text, declared, f"`{scheme}:`")
    server, _, topics = url.removeprefix("//").partition("/")
    if not (url.startswith("//") and server and topics):
        raise ValueError(f"the address needs a broker and a topic filter; use the form {scheme}://hub/plant/#")
    return Address(scheme, f"{scheme}://{server}/{topics.replace('@', '%40')}", "", options, unquote(topics))


def _validate(address: Address) -> Problem | None:
    topics = address.resource
    if not topics.isprintable() or len(topics.encode()) > FILTER_BYTES_MAX:
        return Problem(f"the topic filter must be printable text of at most {FILTER_BYTES_MAX} bytes")
    if not _FILTER.fullmatch(topics):
        return Problem("invalid topic filter", "`+` and `#` must fill a whole level, and `#` must be last: plant/+/#")
    return server_problem(address)


def _check_client_id(value: str) -> Problem | None:
    return None if _CLIENT_ID.fullmatch(value) else Problem("`client_id` must be 1 to 128 visible ASCII characters")


def _check_version(value: str) -> Problem | None:
    return None if value in ("5", "3.1.1") else Problem(f"unsupported MQTT version `{value}`", "use 5 or 3.1.1")


SOURCES = tuple(
    Connector(
        Scheme(scheme, "MQTT", partial(_parse, scheme), extra="mqtt"),
        "headworks.stage.mqtt:MqttSource",
        {"client_id": _check_client_id, "version": _check_version, **TLS_OPTIONS},
        _validate,
        guarantee="at least once for QoS 1 and 2, within the MQTT broker's queue limit",
        replayable=False,
        commit_interval_s=COMMIT_INTERVAL_S,
    )
    for scheme in ("mqtt", "mqtts")
)
