"""Runs `hw stage` commands on the node of their stage, for users of other nodes.

These commands need the stage's user, files and secrets, so the stage's node runs them as a child process.

Called by `cli/topics/stage_node.py`.
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
from typing import Literal

import msgspec

from headworks.errors import NotFound
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.forwarding.other_nodes import check_node
from headworks.system.api.request_body import body_of, calling_node
from headworks.system.cluster.membership import ONE_NODE
from headworks.system.cluster.peers import Question, decode_response

PATH = "/v1/stages/commands"
PROGRAM = "from headworks.cli.entry_point import run; run()"
RESPONSE_S = 3600.0


class StageCommand(msgspec.Struct, frozen=True):
    """Body of POST /v1/stages/commands: `hw stage VERB OPTIONS STAGE`, to be run on `node`."""

    node: str
    verb: Literal["ack", "recompute", "repair", "replay"]
    stage: str
    options: list[str] = []


class StageCommandResult(msgspec.Struct, frozen=True):
    """Response of POST /v1/stages/commands."""

    exit_code: int
    stdout: str
    stderr: str
    schema: str = "hw.stage.command/1"


@endpoint("POST", PATH, role="admin", body=StageCommand, nodes=True)
async def run_stage_command(context: ApiContext, http: Http) -> StageCommandResult:
    """Run `hw stage ack`, `recompute`, `repair` or `replay` on a node, and return its output."""
    command = await body_of(http, StageCommand)
    if context.nodes.identity is None:
        raise NotFound(f"cannot find node {command.node[:80]!r}: this platform is not part of a cluster", hint=ONE_NODE)
    if check_node(context, command.node) == context.nodes.identity.name or calling_node(http) is not None:
        return await asyncio.to_thread(_run, context, command)
    request = Question("POST", PATH, msgspec.json.encode(command))
    response = await context.nodes.peers.request_long_running(command.node, request, RESPONSE_S)
    result: StageCommandResult = decode_response(command.node, response, StageCommandResult)
    return result


def _run(context: ApiContext, command: StageCommand) -> StageCommandResult:
    """`--home` follows the caller's options, so that it takes precedence."""
    arguments = ["stage", command.verb, *command.options, f"--home={context.home}", "--", command.stage]
    done = subprocess.run(
        [sys.executable, "-P", "-c", PROGRAM, *arguments],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        encoding="utf-8",
        errors="replace",
        check=False,
    )
    redactor = context.secrets.redactor()
    return StageCommandResult(done.returncode, redactor.known(done.stdout), redactor.known(done.stderr))
