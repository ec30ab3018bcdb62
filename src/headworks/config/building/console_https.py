"""Expands `console.https` into a service with `proxy:`, which runs `console/relay.py`."""

from collections.abc import Mapping

from msgspec.structs import replace

from headworks.config.reading.diagnostics import Report
from headworks.config.reading.layers import MAIN
from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode, SequenceNode, core_value
from headworks.model.specs import ConsoleSpec, UnitSpec
from headworks.model.supervision.proxy import CONSOLE_RELAY, CONSOLE_RELAY_COMMAND

PROXY_DEFAULTS = {"tls": "auto", "drain": "1s", "log": "false"}  # open pages never finish their requests


def with_console_relay(tree: MappingNode, report: Report) -> MappingNode:
    """The platform's tree with the service, if `console.https` is set and valid."""
    console = tree.get("console")
    if not isinstance(console, MappingNode) or (https := console.get("https")) is None:
        return tree
    location = console.keys["https"]
    if isinstance(https, ScalarNode) and https.value is None:
        return tree
    if problem := _problem(tree, console, https):
        report.add(location, *problem, width=len("https"))
        return tree

    def scalar(text: str) -> Node:
        return ScalarNode(location, text, core_value(text))

    def with_defaults(node: Node | None, defaults: dict[str, Node]) -> MappingNode:
        base = node if isinstance(node, MappingNode) else MappingNode(location)
        return MappingNode(base.location, defaults | base.entries, dict.fromkeys(defaults, location) | base.keys)

    proxy = https if isinstance(https, MappingNode) else with_defaults(None, {"name": https})
    service: dict[str, Node] = {
        "description": scalar("Serves the console over HTTPS"),
        "command": SequenceNode(location, list(map(scalar, CONSOLE_RELAY_COMMAND))),
        "proxy": with_defaults(proxy, {key: scalar(text) for key, text in PROXY_DEFAULTS.items()}),
    }
    expanded = tree.only(tree.entries)
    services = with_defaults(tree.get("services"), {CONSOLE_RELAY: with_defaults(None, service)})
    expanded.put("services", tree.keys.get("services", location), services)
    return expanded


def _problem(tree: MappingNode, console: MappingNode, https: Node) -> tuple[str, str] | None:
    if "proxy" in console.entries:
        return "`https` and `proxy` are mutually exclusive", "visitors could forge the identity headers; remove one"
    if isinstance(https, ScalarNode) and not isinstance(https.value, str):
        return "`https` needs the console's host name", "write `https: ops.example.com`"
    if (
        isinstance(https, MappingNode)
        and isinstance(tls := https.get("tls"), ScalarNode)
        and tls.text.lower() == "false"
    ):
        return "`https` requires TLS", "write `tls: auto`, or `tls: true` for your own certificate"
    for units in map(tree.get, ("services", "tasks", "stages")):
        if isinstance(units, MappingNode) and CONSOLE_RELAY in units.entries:
            return f"`https` needs the unit name `{CONSOLE_RELAY}`", "rename or remove that unit"
    return None


def with_relay_url(console: ConsoleSpec | None, units: Mapping[str, UnitSpec]) -> ConsoleSpec | None:
    """Default `url` to the service's public address."""
    relay = units.get(f"{MAIN}/{CONSOLE_RELAY}")
    if console is None or relay is None or relay.command != CONSOLE_RELAY_COMMAND or relay.proxy is None:
        return console
    return replace(console, url=console.url or f"{relay.proxy.url}/")
