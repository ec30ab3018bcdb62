"""MQTT connectors. Implemented in `runtime/source.py`, `runtime/sparkplug/` and `runtime/target.py`."""

import re
from collections.abc import Collection, Mapping
from functools import partial
from itertools import combinations
from urllib.parse import unquote

from headworks.connector_api.declaration import (
    COMMIT_INTERVAL_S,
    Connector,
    Option,
    OptionCheck,
    Problem,
    Scheme,
    any_text,
    choice,
    split_path,
)
from headworks.connector_api.polling.connector import duration_up_to
from headworks.connector_api.servers import MAX_AGE, TLS_OPTIONS, server_problem
from headworks.foundation.durations import duration
from headworks.model.stage.specs import Address

FILTER_BYTES_MAX = 512  # of all filters, which are stored with the position
BROKER_QUEUE = 1000  # the default limit of several brokers, in messages per session
PLACEHOLDER = re.compile(r"\{([^{}/]+)\}")  # in the topic of a target
_FILTER = re.compile(r"(?:(?:\+|[^/+#]*)/)*(?:[+#]|[^/+#]*)")
SPARKPLUG_ROOT = "spBv1.0"  # the first level of its topics
REORDER_TIMEOUT = "2s"
_WHOLE_NODES = re.compile(re.escape(SPARKPLUG_ROOT) + r"(/[^/]+(/\+(/[^/]+)?)?)?/#")
_CLIENT_ID = re.compile(r"[!-~]{1,128}")


def filters_in(first: str, also: str) -> list[str]:
    """The filter in the path of an address, and those in its option `also`."""
    return [first, *(also.split(",") if also else ())]


def without_share(topics: str) -> str:
    """The filter of a subscription that may be shared."""
    return topics.split("/", 2)[-1] if topics.startswith("$share/") else topics


def reorder_timeout_ms(address: Address) -> int:
    """For how long a Sparkplug source waits for a missing sequence number."""
    return round(1000 * duration(address.options.get("reorder_timeout", REORDER_TIMEOUT)))


def _warn_of_hidden_refusals(target: Address) -> Problem | None:
    if target.options.get("version") != "3.1.1" or target.options.get("qos") == "0":
        return None
    message = "MQTT 3.1.1 cannot report a message that the broker refuses, so it would be lost"
    return Problem(message, "remove `version` if the broker supports MQTT 5, or check its access control list")


def _parse(scheme: str, text: str, declared: Collection[str]) -> Address:
    """`#` is a wildcard, not the start of a fragment."""
    url, options = split_path(text, declared, f"`{scheme}:`")
    server, _, topics = url.removeprefix("//").partition("/")
    if not (url.startswith("//") and server and topics):
        raise ValueError(f"the address needs a broker and a topic filter; use the form {scheme}://hub/plant/#")
    return Address(scheme, f"{scheme}://{server}/{topics.replace('@', '%40')}", "", options, unquote(topics))


def _with_filter(url: str) -> str:
    """The address of a broker stands for all its topics."""
    topics = f"{SPARKPLUG_ROOT}/#" if re.search(r"[?&]format=sparkplug(&|$)", url) else "#"
    return re.sub(r"^([^/]*//[^/?]+)/?(?=\?|$)", rf"\1/{topics}", url)


def _validate_source(address: Address) -> Problem | None:
    filters = filters_in(address.resource, address.options.get("also", ""))
    if not (text := ",".join(filters)).isprintable() or len(text.encode()) > FILTER_BYTES_MAX:
        return Problem(f"the topic filters must be printable text of at most {FILTER_BYTES_MAX} bytes in total")
    if not all(topics and _FILTER.fullmatch(topics) for topics in filters):
        return Problem("invalid topic filter", "`+` and `#` must fill a whole level, and `#` must be last: plant/+/#")
    for first, second in combinations(map(without_share, filters), 2):
        if overlap(first, second):
            return Problem(f"the filters `{first}` and `{second}` overlap", "a broker may send such messages twice")
    return _sparkplug_problem(address, filters) or server_problem(address)


def _sparkplug_problem(address: Address, filters: list[str]) -> Problem | None:
    """A node numbers all its messages together, so a filter that omits some would look like their loss."""
    if "format" not in address.options:
        misplaced = [name for name in ("rebirth", "reorder_timeout") if name in address.options]
        return Problem(f"`{misplaced[0]}` needs `format=sparkplug`") if misplaced else None
    if "broker_queue" in address.options:
        return Problem("`broker_queue` cannot be combined with `format=sparkplug`", "sequence numbers reveal losses")
    if not all(map(_WHOLE_NODES.fullmatch, filters)):
        hint = f"use {SPARKPLUG_ROOT}/#, {SPARKPLUG_ROOT}/GROUP/# or {SPARKPLUG_ROOT}/GROUP/+/NODE/#"
        return Problem("a filter for Sparkplug must match all messages of a node", hint)
    return None


def _hidden_fields(fields: Mapping[str, object], quality: str) -> Collection[str]:
    """A Sparkplug reading has either a `value` or a `text`, and its key repeats its names."""
    if not fields.keys() >= {"value", "text", "status", "device", "metric"}:
        return ()
    hidden = {"text" if fields["text"] is None else "value", "device", "metric", "unit"}
    return fields.keys() & (hidden | {"status"} if quality == "good" else hidden)


def overlap(first: str, second: str) -> bool:
    """Whether a topic can match both filters. `a/#` matches `a`, and no leading wildcard matches `$SYS`."""
    if first.startswith("$") != second.startswith("$"):
        return False
    for levels in zip([*first.split("/"), None], [*second.split("/"), None], strict=False):
        if "#" in levels:
            return True
        if levels[0] != levels[1] and ("+" not in levels or None in levels):
            return False
    return True


def _validate_target(address: Address) -> Problem | None:
    if not address.resource.isprintable() or re.search("[+#{}]", PLACEHOLDER.sub("", address.resource)):
        return Problem("invalid topic for a target", "use placeholders instead of wildcards: results/{key}")
    return server_problem(address)


def _check_client_id(value: str) -> Problem | None:
    return None if _CLIENT_ID.fullmatch(value) else Problem("`client_id` must be 1 to 128 visible ASCII characters")


def _check_broker_queue(value: str) -> Problem | None:
    is_valid = re.fullmatch("[1-9][0-9]{0,8}", value)
    return None if is_valid else Problem("`broker_queue` must be a number of messages from 1 to 999999999")


def _check_version(value: str) -> Problem | None:
    return None if value in ("5", "3.1.1") else Problem(f"unsupported MQTT version `{value}`", "use 5 or 3.1.1")


_SCHEMES = [
    Scheme(
        name,
        "MQTT",
        partial(_parse, name),
        extra="mqtt",
        form="mqtt://HOST/TOPIC",
        is_encrypted=name == "mqtts",
        has_independent_servers=True,
    )
    for name in ("mqtt", "mqtts")
]
_OPTIONS: dict[str, OptionCheck] = {
    "version": Option(_check_version, "`3.1.1` for older brokers", "`5`"),
    "qos": Option(choice("qos", "0", "1"), "`0` accepts that messages are lost during outages", "`1`"),
    "client_id": Option(_check_client_id, "For a source; must be unique among the broker's clients", "generated"),
    **TLS_OPTIONS,
}


def _source(scheme: Scheme) -> Connector:
    plain = Connector(
        scheme,
        "headworks.connectors.mqtt.runtime.source:MqttSource",
        {
            **_OPTIONS,
            "also": Option(any_text, "For a source, further filters, separated by commas"),
            "broker_queue": Option(_check_broker_queue, "For a source, the broker's queue limit in messages"),
            "format": Option(choice("format", "sparkplug"), "For a source, `sparkplug` decodes Sparkplug B"),
            "rebirth": Option(choice("rebirth", "true", "false"), "For Sparkplug, request missing births", "`false`"),
            "reorder_timeout": Option(
                partial(duration_up_to, "30s"),
                "For Sparkplug, the wait for a message that a later one has overtaken, up to `30s`",
                f"`{REORDER_TIMEOUT}`",
            ),
        },
        _validate_source,
        guarantee="at least once for QoS 1 and 2, within the MQTT broker's queue limit",
        replayable=False,
        needs_subscription=True,
        commit_interval_s=COMMIT_INTERVAL_S,
        discover="headworks.connectors.mqtt.runtime.discovery:discover",
        complete_address=_with_filter,
        hidden_fields=_hidden_fields,
    )
    sparkplug = plain._replace(
        constructor="headworks.connectors.mqtt.runtime.sparkplug.source:SparkplugSource",
        guarantee="at most once; a loss makes the values of its node uncertain or bad",
        preview="headworks.connectors.mqtt.runtime.sparkplug.source:preview",
        discover="headworks.connectors.mqtt.runtime.sparkplug.source:discover",
    )
    return plain._replace(variant=("format", sparkplug))


SOURCES = tuple(map(_source, _SCHEMES))
TARGETS = tuple(
    Connector(
        scheme,
        "headworks.connectors.mqtt.runtime.target:MqttTarget",
        {
            **{name: option for name, option in _OPTIONS.items() if name != "client_id"},
            "retain": Option(choice("retain", "true", "false"), "For a target, publish retained messages", "`false`"),
            "payload": Option(any_text, "For a target, publish only this field; strings without quotes", "the value"),
            "max_age": MAX_AGE,
        },
        _validate_target,
        guarantee="at least once to the MQTT broker with QoS 1, in order within a partition",
        transactional=False,
        warn=_warn_of_hidden_refusals,
    )
    for scheme in _SCHEMES
)
EXTRAS = {"mqtt": ("paho", "google.protobuf")}
