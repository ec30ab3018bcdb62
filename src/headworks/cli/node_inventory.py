"""Formats the output of `hw node show` and `hw node ls --ansible`."""

import math
import re
from collections.abc import Iterator, Sequence

import yaml

from headworks.cli.text import Display, columns
from headworks.client import Answer
from headworks.client.responses import InventoryList, NodeShape
from headworks.foundation.sizes import size
from headworks.nodes.identity import host_and_port


def inventory_view(response: InventoryList, display: Display) -> Iterator[str]:
    """Render `hw.inventory/1`."""
    for index, node in enumerate(response["nodes"]):
        if index:
            yield ""
        summary = {
            "node": node["name"],
            "hostname": node["hostname"],
            "version": node["version"],
            "OS": node["os"],
            "kernel": f"{node['kernel']} ({node['architecture']})",
            "CPUs": f"{node['cpus']} ({node['cpu_model'] or 'unknown model'})",
            "memory": size(node["memory_bytes"]),
        }
        yield from (f"{label:10}{value}" for label, value in summary.items())
        disks = [
            [
                disk["name"],
                disk["type"],
                size(disk["size_bytes"]),
                disk["filesystem"],
                disk["mountpoint"],
                disk["model"],
            ]
            for disk in node["disks"]
        ]
        interfaces = [
            [link["name"], link["state"], link["mac"], " ".join(link["addresses"])] for link in node["interfaces"]
        ]
        for header, rows in (
            ("DISK TYPE SIZE FSTYPE MOUNTPOINT MODEL", disks),
            ("INTERFACE STATE MAC ADDRESSES", interfaces),
        ):
            if rows:
                yield from ("", *columns(header.split(), rows, display))
        yield ""
        yield from _capabilities(node["capabilities"], display)
        yield from (display.paint(f"warning: {warning}", "yellow") for warning in node["warnings"])


def _capabilities(capabilities: Answer, display: Display) -> Iterator[str]:
    available = [name for name, capability in capabilities.items() if capability["available"]]
    yield f"capabilities  {', '.join(available) or 'none'}"
    by_cause: dict[tuple[str, str], list[str]] = {}
    for name, capability in capabilities.items():
        if not capability["available"]:
            by_cause.setdefault((capability["reason"], capability["hint"]), []).append(name)
    for (reason, hint), names in by_cause.items():
        yield f"unavailable   {', '.join(names)}: {reason}"
        if hint:
            yield display.paint(f"              hint: {hint}", "dim")


def ansible_inventory(nodes: Sequence[NodeShape]) -> Iterator[str]:
    """Render nodes as a YAML inventory. Labels are tagged `!unsafe`, so Ansible does not evaluate them as templates."""
    yield from ("headworks_nodes:", "  hosts:")
    if not nodes:
        yield "    localhost: {ansible_connection: local, headworks_labels: {}}"
    groups: dict[str, set[str]] = {}
    for node in nodes:
        labels = sorted(node["labels"].items())
        pairs = ", ".join(f"{_quoted(name)}: !unsafe {_quoted(value)}" for name, value in labels)
        yield f"    {_quoted(node['name'])}:"
        yield f"      ansible_host: {_quoted(host_and_port(node['address'])[0])}"
        yield f"      headworks_labels: {{{pairs}}}"
        memberships = [f"headworks_{node['state']}", *(f"label_{name}_{value}" for name, value in labels)]
        for group in memberships + ["headworks_first"] * node["first"]:
            groups.setdefault(re.sub(r"\W", "_", group, flags=re.ASCII), set()).add(node["name"])
    for group, members in sorted(groups.items()):
        yield from (f"{group}:", "  hosts:", *(f"    {_quoted(name)}:" for name in sorted(members)))


def _quoted(text: str) -> str:
    return yaml.safe_dump(text, default_style='"', width=math.inf).strip()
