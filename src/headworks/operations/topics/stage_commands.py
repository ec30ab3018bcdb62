"""Runs a `hw stage` command on the node of its stage, so that a printed command works on every server.

For another node, the system process there (`system/api/streaming/commands.py`) starts this module as a program.
It takes the home as its argument, reads the command from stdin, and prints a `StageCommandResult`.
"""

import sys

import msgspec
from msgspec.structs import replace

from headworks.client import OUTAGE_TIMEOUT_S, Answer, Client
from headworks.config.node_name import node_name
from headworks.errors import Error, from_dict
from headworks.home import Layout
from headworks.model.stage.commands import Acknowledge, RepairRelease, ReplaySource, StageCommand, StageCommandResult
from headworks.names import split_app, split_node, unit_of
from headworks.operations.listener import Reporter
from headworks.operations.platform_zone import zone_of
lazy from headworks.operations.recompute import procedure, repair
lazy from headworks.operations.recompute.chain import Order
lazy from headworks.operations.topics.stage_replay import move_positions

PATH = "/v1/stages/commands"
RESPONSE_S = 3660.0


def run(client: Client, command: StageCommand, report: Reporter) -> Answer:
    """The stage may be `NAME@NODE`. If it has moved since, it is found on its current node; its incidents stay."""
    name, node = split_node(command.stage)
    command = replace(command, stage=name)
    if not (node or (client.home / Layout.NODE_IDENTITY).exists()):
        return _run_here(client, command, report)
    own = node_name(str(client.home))
    node = node or own
    if not isinstance(command, Acknowledge) and (hosts := _hosts(client, name)) and node not in hosts:
        node = hosts[0]
    if node == own:
        return _run_here(client, command, report)
    report(f"running the command on {node}", "")
    body = {"node": node, "command": msgspec.to_builtins(command)}
    result = msgspec.convert(client.call("POST", PATH, body, timeout_s=RESPONSE_S), StageCommandResult)
    for message in result.messages:
        report(message, "")
    if result.error is not None:
        raise from_dict(result.error)
    return result.response


def _hosts(client: Client, name: str) -> list[str]:
    """The nodes of a stage of a cluster app. Empty if each of several nodes has its own, as with `node: every`."""
    if "/" not in name:
        return []
    app, unit = split_app(name)
    entries = client.call("GET", "/v1/apps")["apps"]
    instances: dict[str, list[str]] = next((item.get("instances", {}) for item in entries if item["name"] == app), {})
    placed = [nodes for instance, nodes in instances.items() if unit_of(instance) == unit]
    return [nodes[0] for nodes in placed] if all(len(nodes) == 1 for nodes in placed) else []


def _run_here(client: Client, command: StageCommand, report: Reporter) -> Answer:
    """The operations are imported late, because they load the runtime of stages."""
    if isinstance(command, Acknowledge):
        return client.call("DELETE", "/v1/stages/incidents", stage=command.stage)

    def show(text: str) -> None:
        report(text, "")

    name, confirmed = command.stage, command.confirmed
    if isinstance(command, RepairRelease):
        return repair.repair(client, name, command.release, show, confirmed=confirmed)
    if isinstance(command, ReplaySource):
        return move_positions(
            client,
            name,
            command.start,
            command.target,
            confirmed=confirmed,
            report=report,
            partial_windows=command.partial_windows,
        )
    period = command.start_ms, command.end_ms
    order = Order(name, *period, command.targets, command.archive, command.force, zone_of(client))
    return procedure.recompute(client, order, show, confirmed=confirmed)


def main(home: str) -> None:
    """Run the command of another node."""
    command: StageCommand = msgspec.json.decode(sys.stdin.buffer.read(), type=StageCommand)
    messages = list[str]()

    def report(text: str, colour: str = "") -> None:
        messages.append(text)

    try:
        result = StageCommandResult(messages, _run_here(Client(home, away_s=OUTAGE_TIMEOUT_S), command, report))
    except Error as error:
        result = StageCommandResult(messages, error=error.to_dict())
    sys.stdout.buffer.write(msgspec.json.encode(result))


if __name__ == "__main__":
    main(sys.argv[1])
