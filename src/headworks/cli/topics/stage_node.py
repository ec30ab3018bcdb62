"""Passes a `hw stage` command to the node of its stage, so that a printed command works on every server."""

from __future__ import annotations

from collections.abc import Iterator

import click

from headworks.cli.context import CliContext, print_lines
from headworks.config.node_name import node_name
from headworks.home import Layout
from headworks.names import on_node, split_app, split_node, unit_of

PATH = "/v1/stages/commands"
RESPONSE_S = 3660.0


def local_stage(cli: CliContext, typed: str, *, follows_moves: bool = True) -> str:
    """The name of a stage without its node. For a stage of another node, run the command there and exit instead.

    With `follows_moves`, a stage that has moved since its name was printed is found on its current node.
    """
    name, node = split_node(typed)
    if not (node or (cli.home / Layout.NODE_IDENTITY).exists()):
        return name
    own = node_name(str(cli.home))
    node = node or own
    hosts = _hosts(cli, name) if follows_moves else []
    host = hosts[0] if hosts and node not in hosts else node
    if host == own:
        return name
    context = click.get_current_context()
    options = [*_options(context), f"--output={cli.form}"]
    command = {"node": host, "verb": context.command.name, "stage": on_node(name, node), "options": options}
    cli.message(f"running the command on {host}")
    result = cli.client().call("POST", PATH, command, timeout_s=RESPONSE_S)
    cli.has_answered = True
    print_lines(result["stdout"].splitlines())
    for line in result["stderr"].splitlines():
        cli.message(line)
    raise click.exceptions.Exit(result["exit_code"])


def _hosts(cli: CliContext, name: str) -> list[str]:
    """The nodes of a stage of a cluster app. Empty if each of several nodes has its own, as with `node: every`."""
    if "/" not in name:
        return []
    app, unit = split_app(name)
    entries = cli.client().call("GET", "/v1/apps")["apps"]
    instances: dict[str, list[str]] = next(
        (entry.get("instances", {}) for entry in entries if entry["name"] == app), {}
    )
    placed = [nodes for instance, nodes in instances.items() if unit_of(instance) == unit]
    return [nodes[0] for nodes in placed] if all(len(nodes) == 1 for nodes in placed) else []


def _options(context: click.Context) -> Iterator[str]:
    """The options of the current command, as arguments that reproduce them."""
    for option in context.command.params:
        value = context.params.get(option.name or "")
        if not isinstance(option, click.Option) or value is None:
            continue
        if option.is_flag:
            yield from option.opts[:1] if value else ()
        else:
            yield from (f"{option.opts[-1]}={item}" for item in (value if option.multiple else (value,)))
