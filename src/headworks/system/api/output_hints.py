"""Output hints: what the last lines of a program that failed mean, and what helps. For `hw why` and the console.

Only messages count that mean the same in every language and library; all others speak for themselves.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Sequence

from headworks.host.port_owners import holder_of
from headworks.model.specs import Probe, UnitSpec

_NO_MODULE = re.compile(r"ModuleNotFoundError: No module named '([\w.]+)'")
_PORT_TAKEN = re.compile(r"address already in use|eaddrinuse", re.IGNORECASE)
_PORT = re.compile(r":(80|\d{3,5})\b|\bport\D{0,3}(\d{2,5})\b", re.IGNORECASE)  # `16:20` is a time


def _no_login(spec: UnitSpec) -> str:
    files = " and ".join(f"`{file.path}`" for file in spec.env_file)
    return f"a server refuses its user name or password{f'; they may be in {files}' if files else ''}"


_SENTENCES: tuple[tuple[str, Callable[[UnitSpec], str]], ...] = (
    (
        r"no space left on device|\benospc\b|disk quota exceeded",
        lambda _: "a disk is full: `hw health storage` shows which",
    ),
    (
        r"password authentication failed|authentication fail|access denied for user|invalid (?:password|credentials)"
        r"|login incorrect|\bwrongpass\b|\bnoauth\b|401 unauthorized",
        _no_login,
    ),
    (r"connection refused|econnrefused", lambda _: "a server that it needs does not answer: does that run?"),
    (
        r"name or service not known|name resolution|\benotfound\b|no such host",
        lambda _: "the name of a host in its settings is not known",
    ),
    (
        r"permission denied|\beacces\b",
        lambda spec: f"it runs as {spec.user or 'the user of the platform'}, who may not use a file or port",
    ),
    (r"too many open files|\bemfile\b", lambda _: "it has as many open files as it may have"),
    (
        r"^(?:\S*/)?(?:ba|da|a|k|z)?sh: .*: (?:command )?not found$",
        lambda _: "the shell does not find a program: is its name right, and its folder in PATH?",
    ),
    (
        r"no such file or directory|\benoent\b",
        lambda spec: f"a file or program that it needs is missing; it runs in `{spec.directory}`",
    ),
)


async def hint(output: Sequence[str], spec: UnitSpec | None) -> str:
    """What the newest telling line means; empty when there is none."""
    for line in reversed(output):
        if found := _NO_MODULE.match(line):
            which = "`python3` and `pip` are those of your shell, `python` has the packages of Headworks"
            return f"it did not find the Python package `{found[1]}`: {which}"
        if spec is None:
            continue
        if _PORT_TAKEN.search(line):
            port = port_of(output, spec)
            holder = await asyncio.to_thread(holder_of, port) if port else ""
            return f"port {port} is taken by {holder}" if holder else "another program has its port: see `ss -ltnp`"
        for pattern, text in _SENTENCES:
            if re.search(pattern, line, re.IGNORECASE):
                return text(spec)
    return ""


def port_of(output: Sequence[str], spec: UnitSpec) -> int:
    """The port on which a program wanted to listen: it names it, or is asked there whether it is ready; 0: unknown."""
    for line in reversed(output):
        if _PORT_TAKEN.search(line) and (found := _PORT.findall(line)):
            return int(found[-1][0] or found[-1][1])  # the first may be the number of a line
    probes = [probe for probe in (spec.ready.probe, spec.health) if isinstance(probe, Probe)]
    asked = [re.search(r":(\d+)(?:/|$)|^(\d+)$", probe.target) for probe in probes if isinstance(probe.target, str)]
    return next((int(found[1] or found[2]) for found in asked if found), 0)
