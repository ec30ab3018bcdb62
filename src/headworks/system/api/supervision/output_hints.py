"""Interprets the last output of a failed program and suggests a fix, for `hw why` and the console.

Only messages that mean the same in every language and library are recognized.
"""

import asyncio
import re
from collections.abc import Callable, Sequence

from headworks.host.port_owners import holder_of
from headworks.model.specs import Probe, UnitSpec

_NO_MODULE = re.compile(r"ModuleNotFoundError: No module named '([\w.]+)'")
_PORT_TAKEN = re.compile(r"address already in use|eaddrinuse", re.IGNORECASE)
_BIND_FAILED = re.compile(
    rf"\b(?:bind|listen)\b.*(?:permission denied|eacces)|permission denied.*\bbind\b|{_PORT_TAKEN.pattern}",
    re.IGNORECASE,
)
_PORT = re.compile(r":(80|\d{3,5})\b|\bport\D{0,3}(\d{2,5})\b", re.IGNORECASE)  # `16:20` is a time


def _no_login(spec: UnitSpec) -> str:
    files = " and ".join(f"`{file.path}`" for file in spec.env_file)
    return f"a server rejected the unit's username or password{f'; check {files}' if files else ''}"


_SENTENCES: tuple[tuple[str, Callable[[UnitSpec], str]], ...] = (
    (
        r"no space left on device|\benospc\b|disk quota exceeded",
        lambda _: "a disk is full; find it with `hw health storage`",
    ),
    (
        r"password authentication failed|authentication fail|access denied for user|invalid (?:password|credentials)"
        r"|login incorrect|\bwrongpass\b|\bnoauth\b|401 unauthorized",
        _no_login,
    ),
    (r"connection refused|econnrefused", lambda _: "a connection was refused; check that the server is running"),
    (
        r"name or service not known|name resolution|\benotfound\b|no such host",
        lambda _: "a hostname could not be resolved; check the unit's settings",
    ),
    (
        r"permission denied|\beacces\b",
        lambda spec: f"the unit runs as {spec.user or 'the platform user'}, who lacks permission for a file or port",
    ),
    (r"too many open files|\bemfile\b", lambda _: "the unit reached its open file limit"),
    (
        r"^(?:\S*/)?(?:ba|da|a|k|z)?sh: .*: (?:command )?not found$",
        lambda _: "the shell could not find a command; check its spelling and PATH",
    ),
    (
        r"no such file or directory|\benoent\b",
        lambda spec: f"a required file or program is missing; the working directory is `{spec.directory}`",
    ),
)


async def hint(output: Sequence[str], spec: UnitSpec | None) -> str:
    """Explain the newest recognized line, or return an empty string."""
    for line in reversed(output):
        if match := _NO_MODULE.match(line):
            explanation = "`python3` and `pip` come from your shell, while `python` uses the Headworks environment"
            return f"the Python package `{match[1]}` was not found; {explanation}"
        if spec is None:
            continue
        if spec.container is not None and not spec.container.port and _BIND_FAILED.search(line):
            return "the container cannot open its port in the host's network; set `port:` to give it a private one"
        if _PORT_TAKEN.search(line):
            port = port_of(output, spec)
            holder = await asyncio.to_thread(holder_of, port) if port else ""
            return (
                f"port {port} is in use by {holder}"
                if holder
                else "the port is in use by another process; find it with `ss -ltnp`"
            )
        for pattern, text in _SENTENCES:
            if re.search(pattern, line, re.IGNORECASE):
                return text(spec)
    return ""


def port_of(output: Sequence[str], spec: UnitSpec) -> int:
    """Return the port that a program tried to bind, from its output or its probes, or 0 if unknown."""
    for line in reversed(output):
        if _PORT_TAKEN.search(line) and (matches := _PORT.findall(line)):
            return int(matches[-1][0] or matches[-1][1])  # the first match may be a line number
    probes = [probe for probe in (spec.ready.probe, spec.health) if isinstance(probe, Probe)]
    probe_ports = [
        re.search(r":(\d+)(?:/|$)|^(\d+)$", probe.target) for probe in probes if isinstance(probe.target, str)
    ]
    return next((int(match[1] or match[2]) for match in probe_ports if match), 0)
