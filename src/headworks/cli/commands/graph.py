"""`hw graph`: the dependencies, triggers and data flow between units."""

import json
from collections import deque
from typing import NamedTuple

import click

from headworks.cli.context import CliContext, print_lines
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.cli.text import Display
from headworks.client import Answer
from headworks.client.responses import Config
from headworks.connector_api.registry import shown_address
from headworks.model.stage.specs import without_topic_options
from headworks.names import short

EDGE_PREFIXES = {"after": "after ", "feeds": "through "}  # prefixes of edge labels
LEVELS_MAX = 30  # tree depth; a chain of thousands of units would be wider than any screen


@declare(role="admin", recorded=None)
@click.command()
@click.option("--dot", "style", flag_value="dot", help="Print Graphviz DOT.")
@click.option("--mermaid", "style", flag_value="mermaid", help="Print a Mermaid diagram.")
@output_options
@click.pass_obj
def graph(cli: CliContext, style: str | None) -> None:
    """Show the dependency graph.

    Each unit is followed by the units that depend on it (`ready`, `succeeded` …), run after it (`after …`) or consume
    its records (`through …`). Stages show their sources and targets.
    """
    response = edges(cli.client().config(everything=True))
    if style:
        print_lines(dot(response) if style == "dot" else mermaid(response))
    else:
        cli.show(response, tree, lambda data: data["units"])


def edges(config: Config) -> Answer:
    """`hw.graph/1`, from `hw.config/1`."""
    units = (config.get("spec") or {}).get("units") or {}
    links = []
    for name, unit in units.items():
        links += [
            {"from": needed, "to": name, "kind": "needs", "condition": condition}
            for needed, condition in (unit.get("depends_on") or {}).items()
        ]
        for trigger in unit.get("triggers") or []:
            links += [
                {"from": source, "to": name, "kind": "after", "condition": condition}
                for source, condition in (trigger.get("units") or {}).items()
            ]
    stages = {name: unit["stage"] for name, unit in units.items() if unit.get("stage")}
    links += [
        {"from": name, "to": reader, "kind": "feeds", "condition": other["source"]}
        for name, stage in stages.items()
        for reader, other in stages.items()
        if other["source"] in map(without_topic_options, stage["targets"])
    ]
    ends = {
        name: {
            "from": shown_address(stage["source"]),
            "to": list(map(shown_address, stage["targets"])),
            "bypass": bool(units[name].get("bypass")),
        }
        for name, stage in stages.items()
    }
    return {"schema": "hw.graph/1", "units": list(units), "edges": links, "stages": ends}


def _flow(response: Answer, name: str, gap: str) -> str:
    """The source and targets of a stage; empty for other units."""
    ends = response.get("stages", {}).get(name)
    return f"{gap}{ends['from']} → {', '.join(ends['to'])}{' (bypassed)' * ends['bypass']}" if ends else ""


def tree(response: Answer, display: Display) -> list[str]:
    """The graph as trees of units and their dependents.

    Each unit is expanded only once. A unit at depth `LEVELS_MAX` starts a new tree.
    """
    outgoing: dict[str, list[Answer]] = {}
    for edge in response["edges"]:
        outgoing.setdefault(edge["from"], []).append(edge)
    dependents = {edge["to"] for edge in response["edges"]}
    roots = deque(name for name in response["units"] if name not in dependents)
    roots += [name for name in response["units"] if name in dependents]  # triggers may form a cycle
    lines: list[str] = []
    written: set[str] = set()
    while roots:
        root = roots.popleft()
        stack = [] if root in written else [_Branch(root)]
        while stack:
            branch = stack.pop()
            edges = outgoing.get(branch.name, [])
            elsewhere = bool(edges) and (branch.name in written or branch.level >= LEVELS_MAX)
            label = branch.label + _flow(response, branch.name, ": " if branch.label else "  ")
            lines.append(f"{branch.start}{short(branch.name)}{display.paint(label, 'dim')}{' …' if elsewhere else ''}")
            if elsewhere:
                roots.appendleft(branch.name)
            else:
                written.add(branch.name)
                stack += reversed([branch.branch(edge, is_last=edge is edges[-1]) for edge in edges])
    return lines or ["no units yet; run `hw up DIRECTORY`"]


class _Branch(NamedTuple):
    """A line of the tree. `margin` is the prefix for the lines of its children."""

    name: str
    margin: str = ""
    start: str = ""
    label: str = ""
    level: int = 0

    def branch(self, edge: Answer, *, is_last: bool) -> _Branch:
        """The line for the child that this edge leads to."""
        label = f"  {EDGE_PREFIXES.get(edge['kind'], '')}{edge['condition']}"
        margin = self.margin + ("   " if is_last else "│  ")
        return _Branch(edge["to"], margin, self.margin + ("└─ " if is_last else "├─ "), label, self.level + 1)


def dot(response: Answer) -> list[str]:
    """The graph in Graphviz's DOT language."""
    lines = [f'  "{short(name)}";' for name in response["units"]]
    for edge in response["edges"]:
        style = ', style="dashed"' if edge["kind"] == "after" else ""
        lines.append(f'  "{short(edge["from"])}" -> "{short(edge["to"])}" [label="{edge["condition"]}"{style}];')
    for name in response.get("stages", ()):
        lines.append(f'  "{short(name)}" [xlabel={json.dumps(_flow(response, name, ""), ensure_ascii=False)}];')
    return ["digraph platform {", *lines, "}"]


def mermaid(response: Answer) -> list[str]:
    """The graph as a Mermaid flowchart."""
    ids = {name: f"u{index}" for index, name in enumerate(response["units"])}
    lines = [f'  {ids[name]}["{short(name)}{_flow(response, name, "<br>")}"]' for name in response["units"]]
    for edge in response["edges"]:
        arrow = "-.->" if edge["kind"] == "after" else "-->"
        lines.append(f"  {ids[edge['from']]} {arrow}|{edge['condition']}| {ids[edge['to']]}")
    return ["flowchart LR", *lines]
