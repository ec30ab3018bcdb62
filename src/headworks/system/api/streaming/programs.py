"""Runs an operation in a child process, which keeps its imports and its CPU time out of the system process."""

import asyncio
import subprocess
import sys
from typing import Any

import msgspec

from headworks.errors import Error
from headworks.system.api.context import ApiContext


async def run_program(context: ApiContext, module: str, request: object) -> Any:
    """Run a module with the home as its argument and `request` on stdin, and return its redacted JSON output.

    Cancelling the call kills the process.
    """
    arguments = [sys.executable, "-P", "-m", module, context.home]
    process = subprocess.Popen(arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    try:
        output, _ = await asyncio.to_thread(process.communicate, msgspec.json.encode(request))
    finally:
        process.kill()
    if process.returncode:
        message = f"cannot finish the command: {module} exited with status {process.returncode}"
        raise Error(message, hint="run `hw doctor`")
    return await asyncio.to_thread(lambda: context.secrets.redactor().cleaned(msgspec.json.decode(output)))
