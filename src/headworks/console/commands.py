"""Runs `hw stage try`, which has no API: it needs the connectors, which the console lacks."""

import asyncio
import sys
from asyncio.subprocess import DEVNULL, PIPE
from contextlib import suppress
from pathlib import Path

from headworks.console.secret_filter import SecretFilter
from headworks.errors import Refused, Unavailable
from headworks.foundation.regexes import regex

PREVIEW_RECORDS, PREVIEW_S, PREVIEW_CHARS_MAX = 5, 60.0, 20_000
_HW = (sys.executable, "-P", "-c", "from headworks.cli.entry_point import run; run()")
_UNIT = regex(r"[\w-]{1,100}/[\w-]{1,100}")


class Commands:
    """Runs one command at a time, and redacts its output. A command continues if its browser disconnects."""

    def __init__(self, home: Path, secrets: SecretFilter) -> None:
        self._home, self._secrets = home, secrets
        self._lock = asyncio.Lock()

    async def preview(self, stage: object, *, of_input: bool) -> str:
        """Return the results of a stage for its newest records or, with `of_input`, the records before its query."""
        if not isinstance(stage, str) or not _UNIT.fullmatch(stage):
            raise Refused("cannot preview: `stage` must be the full name of a stage", code="bad_body")
        options = ["--sql", "select * from records"] if of_input else []
        text = await self._run(["stage", "try", f"--limit={PREVIEW_RECORDS}", *options], stage, timeout_s=PREVIEW_S)
        return text[:PREVIEW_CHARS_MAX]

    async def _run(self, command: list[str], name: str, *, timeout_s: float) -> str:
        """Return stdout, or stderr if stdout is empty."""
        async with self._lock:
            process = await asyncio.create_subprocess_exec(
                *_HW,
                *command,
                f"--home={self._home}",
                "--",
                name,
                stdin=DEVNULL,
                stdout=PIPE,
                stderr=PIPE,
            )
            try:
                async with asyncio.timeout(timeout_s):
                    streams = await process.communicate()
            except TimeoutError:
                with suppress(ProcessLookupError):
                    process.terminate()
                raise Unavailable(f"cannot read records of {name}: timed out after {timeout_s:g} s") from None
        await self._secrets.refresh()
        stdout, stderr = (self._secrets.text(stream.decode(errors="replace")).strip() for stream in streams)
        if process.returncode and not stdout:
            message, _, hint = stderr.removeprefix("hw: ").partition("\n")
            raise Refused(
                message or f"cannot finish the command: it exited with status {process.returncode}", hint=hint.strip()
            )
        return stdout or stderr
