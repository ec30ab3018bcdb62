"""Quoting for Windows programs, batch files and cmd.exe."""

import pytest

from headworks.native.windows.command_lines import command_line

CMD = r"C:\Windows\cmd.exe"


@pytest.mark.parametrize(
    ("argv", "line"),
    [
        (["a b.exe", 'say "x"', "%A%"], r'"a b.exe" "say \"x\"" %A%'),
        (["a b.BAT", "x&y", "", "-v"], f'"{CMD}" /d /v:off /s /c ""a b.BAT" "x&y" "" -v"'),
        ([CMD, "/C", 'echo "%A%" & b'], f'"{CMD}" /d /s /c "echo "%A%" & b"'),
        ([CMD, "/d", "/s", "/c", "a | b", "x&y"], f'"{CMD}" /d /s /c "a | b "x&y""'),
        ([CMD, "/c", "a.bat", "x&y"], f'"{CMD}" /d /s /c "a.bat "x&y""'),
    ],
)
def test_arguments_are_quoted_for_their_parser(argv: list[str], line: str) -> None:
    assert command_line(argv, CMD) == line


@pytest.mark.parametrize("argument", ['"', "%A%", "a\nb"])
@pytest.mark.parametrize("command", [["a.cmd"], [CMD, "/c", "a"]])
def test_arguments_that_cmd_would_interpret_are_refused(command: list[str], argument: str) -> None:
    with pytest.raises(OSError, match="cannot contain"):
        command_line([*command, argument], CMD)
