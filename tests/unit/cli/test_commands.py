"""The command table, and the pages generated from it."""

import re
import subprocess
import sys
from pathlib import Path

import click
import pytest

from headworks.cli.main import COMMANDS, hw
from headworks.cli.reference import COMMANDS_FILE, EXITS_FILE, command_page, exit_page
from headworks.errors import Conflict, Corrupt, Denied, NotFound, Refused, Unavailable
from headworks.exit_codes import Exit

ROOT = Path(__file__).parents[3]
HEAVY = ("pydantic", "yaml", "urllib3", "msgspec", "asyncio", "http.client", "starlette", "psutil", "ssl", "subprocess")


@pytest.mark.parametrize(
    ("name", "text"), [(name, text) for group in COMMANDS.values() for name, (_, text) in group.items()]
)
def test_the_help_table_matches_the_command_summaries(name: str, text: str) -> None:
    command = hw.get_command(click.Context(hw), name)
    assert command is not None and command.name == name
    assert (command.help or "").split("\n\n")[0] == text


def test_command_lists_are_not_truncated() -> None:
    for name in [name for group in COMMANDS.values() for name in group]:
        command = hw.get_command(click.Context(hw), name)
        if isinstance(command, click.Group):
            context = click.Context(command, info_name=name, terminal_width=80)
            below = command.get_help(context).partition("Commands:")[2]
            assert below and "..." not in below


def test_reference_pages_match_the_command_help() -> None:
    for name, text in ((COMMANDS_FILE, command_page()), (EXITS_FILE, exit_page())):
        assert (ROOT / name).read_text() == text, f"write {name} again: python -m headworks.cli.reference ."


def test_the_reference_describes_each_option_and_uses_consistent_argument_names() -> None:
    page = command_page()
    assert "`: None" not in page
    assert "### `hw backfill NAME FROM [TO]`" in page and "### `hw send NAME KIND [KEY=VALUE]…`" in page


def test_the_reference_describes_a_common_option_once_and_its_other_meanings_in_place() -> None:
    page = command_page()
    common = page.partition("## Common options")[2].partition("\n## ")[0]
    assert page.count("Stop waiting after this long") == common.count("Stop waiting after this long") == 1
    assert "[Common](#common-options): `--timeout`" in page.partition("### `hw down`")[2].partition("###")[0]
    assert common.count("`--timeout SECONDS`") == 1
    assert "`--timeout SECONDS`: Retry failed" in page.partition("### `hw alert mail`")[2].partition("###")[0]


def test_errors_have_their_documented_exit_codes() -> None:
    codes = {
        Refused: Exit.USAGE,
        NotFound: Exit.NOT_FOUND,
        Denied: Exit.DENIED,
        Conflict: Exit.CONFLICT,
        Unavailable: Exit.UNREACHABLE,
        Corrupt: Exit.FAILED,
    }
    assert {kind: kind.exit_code for kind in codes} == codes


@pytest.mark.parametrize("command", ["ps", "up"])
def test_frequent_commands_import_nothing_slow(command: str) -> None:
    """Imports dominate the time of `hw ps` and delay `hw up`. Unlike a timing, a module list is independent of load."""
    code = f"import sys, headworks.cli.main, headworks.cli.commands.{command}; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert [name for name in HEAVY if name in loaded] == []


def test_messages_and_pages_name_only_commands_that_exist() -> None:
    context = click.Context(hw)
    unknown = []
    for path in (*(ROOT / "src").rglob("*.py"), *(ROOT / "docs").rglob("*.md"), ROOT / "README.md"):
        for words in re.findall(r"`hw ((?:[a-z][a-z-]*(?: |(?=`)))+)", path.read_text()):
            command: click.Command | None = hw
            for word in words.split():
                command = command.get_command(context, word) if isinstance(command, click.Group) else command
            if command is None:
                unknown.append(f"{path.relative_to(ROOT)}: hw {words}")
    assert not unknown
