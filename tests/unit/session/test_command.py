"""One command in a process of its own."""

import asyncio

import pytest

from headworks.errors import Refused
from headworks.session.command import Command, CommandContext


def _run(text: str, *, cancel: bool = False, timeout_s: float | None = None) -> tuple[int | None, str]:
    output_lines: list[str] = []

    async def run() -> int | None:
        command = Command(
            text, CommandContext("/nowhere"), {"X": "$HOME; ls"}, lambda stream, part: output_lines.append(part)
        )
        if cancel:
            command.cancel()
        return await command.wait(timeout_s)

    return asyncio.run(run()), "".join(output_lines)


def test_output_and_exit_code_are_returned_and_values_are_never_executed() -> None:
    assert _run('! echo "$X"; exit 3') == (3, "$HOME; ls\n")


def test_an_early_ctrl_c_stops_the_command() -> None:
    assert {_run("! sleep 1000", cancel=True) for _ in range(20)} == {(130, "")}


def test_a_timeout_kills_the_command_and_its_descendants() -> None:
    assert _run("! sleep 1000 & sleep 1000", timeout_s=0.2)[0] is None


def test_commands_that_need_a_terminal_are_refused() -> None:
    with pytest.raises(Refused, match="sessions cannot be nested"):
        _run("hw session")
    with pytest.raises(Refused, match="quotation mark"):
        _run("why 'web")
