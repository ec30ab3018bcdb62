"""Runs `hw stage` commands on the node of their stage, for users of other nodes.

These commands need the stage's user, files and secrets, so the stage's node runs them as a child process.

Called by `operations/topics/stage_commands.py`.
"""

import msgspec

from headworks.errors import NotFound
from headworks.model.stage.commands import StageCommand, StageCommandResult
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.forwarding.other_nodes import check_node
from headworks.system.api.request_body import body_of
from headworks.system.api.streaming.programs import run_program
from headworks.system.cluster.membership import ONE_NODE
from headworks.system.cluster.peers import Question, decode_response

PATH = "/v1/stages/commands"
PROGRAM = "headworks.operations.topics.stage_commands"
RESPONSE_S = 3600.0


class NodeCommand(msgspec.Struct, frozen=True):
    """Body of POST /v1/stages/commands."""

    node: str
    command: StageCommand


@endpoint("POST", PATH, role="admin", body=NodeCommand, nodes=True)
async def run_stage_command(context: ApiContext, http: Http) -> StageCommandResult:
    """Run `hw stage ack`, `recompute`, `repair` or `replay` on a node."""
    body = await body_of(http, NodeCommand)
    if context.nodes.identity is None:
        raise NotFound(f"cannot find node {body.node[:80]!r}: this platform is not part of a cluster", hint=ONE_NODE)
    if check_node(context, body.node) == context.nodes.identity.name:
        return msgspec.convert(await run_program(context, PROGRAM, body.command), StageCommandResult)
    request = Question("POST", PATH, msgspec.json.encode(body))
    response = await context.nodes.peers.request_long_running(body.node, request, RESPONSE_S)
    result: StageCommandResult = decode_response(body.node, response, StageCommandResult)
    return result
