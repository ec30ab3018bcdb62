"""Generates the command-line reference pages from the commands themselves.

`python -m headworks.cli.reference DIRECTORY` writes them into a checkout; a test compares them.
"""

import inspect
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

import click

from headworks.cli.main import COMMANDS, hw
from headworks.exit_codes import Exit

COMMANDS_FILE, EXITS_FILE = "docs/reference/command-line.md", "docs/reference/exit-codes.md"
GLOBAL_OPTIONS = {"--home", "--output", "--json"}  # documented once, at the top
COMMON_USES_MIN = 3  # an option that this many commands share is described once
_WRITTEN = "<!-- Written by `python -m headworks.cli.reference .`; edit the commands instead. -->"
_HEAD = """\
`hw --help` lists the common commands, `hw help --all` lists all of them, and `hw help COMMAND` describes one.

Results go to stdout and diagnostics to stderr. On a terminal, output is coloured (disable with `NO_COLOR=1`) and long
lines are truncated. Piped output is never truncated.

**Selecting a platform.** The first match applies: `--home`, `HEADWORKS_HOME`, a platform.yaml in the current or a
parent directory, the only running platform, the only platform.

**Names.** A unit is written `app/unit`, an instance `app/unit.2` and a run `app/unit.2#17`. Any unique prefix is
accepted, as in `hw why we`; commands that make changes print the expanded name first. Use full names in scripts,
because a new unit can make a prefix ambiguous. The name of a removed unit is never treated as a prefix: `hw stop db`
fails if only `db-backup` remains. With `HEADWORKS_EXACT_NAMES=1`, commands that start, stop or run units or change
their schedules reject prefixes with exit status 4. These commands never accept the name of a run.

**Output formats.** Choose one with `-o table|wide|json|jsonl|yaml|name`; `--json` is short for `-o json`. JSON output
is the API response. Its `schema` field identifies the format, which changes only by gaining fields.

**If the system process is unavailable**, `ps`, `status` and `logs` read from the boot process and from disk, mark their
output as stale and exit with status 69. `down` works normally."""
_COMMON = "These options mean the same in every command that lists them as common."


def command_page() -> str:
    """The page about all commands."""
    root = click.Context(hw, info_name="hw")
    subjects = {heading: list(_contexts(root, names)) for heading, names in COMMANDS.items()}
    common = _repeated_entries([context.command for contexts in subjects.values() for context in contexts])
    parts = ["# Command line", _WRITTEN, _HEAD, "## Common options", _COMMON, "\n".join(common)]
    for heading, contexts in subjects.items():
        parts.append(f"## {heading}")
        for context in contexts:
            parts += _section(context, common)
    return "\n\n".join(parts) + "\n"


def _contexts(parent: click.Context, names: Iterable[str]) -> Iterator[click.Context]:
    """The contexts of a group's named commands, each followed by those of its subcommands."""
    assert isinstance(parent.command, click.Group)
    for name in names:
        command = parent.command.get_command(parent, name)
        assert command is not None
        context = click.Context(command, parent=parent, info_name=name)
        yield context
        if isinstance(command, click.Group):
            yield from _contexts(context, command.list_commands(context))


def _options(command: click.Command) -> list[click.Option]:
    return [
        param
        for param in command.params
        if isinstance(param, click.Option) and not param.hidden and not GLOBAL_OPTIONS & set(param.opts)
    ]


def _repeated_entries(commands: Iterable[click.Command]) -> list[str]:
    """The entries of the options that many commands share. Of several meanings of a name, only the most frequent."""
    uses = Counter((_name(option), _entry(option)) for command in commands for option in _options(command))
    entries: dict[str, str] = {}
    for (name, entry), count in uses.most_common():
        if count >= COMMON_USES_MIN:
            entries.setdefault(name, entry)
    return [entries[name] for name in sorted(entries)]


def _section(context: click.Context, common: Sequence[str]) -> Iterator[str]:
    """The paragraphs about one command, which only name its common options."""
    command = context.command
    words = [_argument(param) for param in command.params if isinstance(param, click.Argument)]
    yield f"### `{' '.join([context.command_path, *words])}`"
    yield _text(command)
    entries = {_name(option): _entry(option) for option in _options(command)}
    lines = [entry for entry in entries.values() if entry not in common]
    if names := [f"`{name}`" for name, entry in entries.items() if entry in common]:
        lines.append(f"* [Common](#common-options): {', '.join(names)}")
    if lines:
        yield "\n".join(lines)


def _name(option: click.Option) -> str:
    return max(option.opts, key=len)


def _argument(argument: click.Argument) -> str:
    """An argument as `--help` and the help text spell it: by its metavar, if it has one."""
    if argument.metavar:
        return argument.metavar.replace("...", "…")
    name = str(argument.name).upper()
    return (name if argument.required else f"[{name}]") + ("…" if argument.nargs == -1 else "")


def _entry(option: click.Option) -> str:
    """The list item of an option. Formatted here because click's own format varies between releases."""
    metavar = "" if option.is_flag else f" {option.metavar or _metavar(option)}"
    default = f" Default: {option.default}." if option.show_default else ""
    return f"* `{'`, `'.join(option.opts)}{metavar}`: {option.help}{default}"


def _metavar(option: click.Option) -> str:
    kind = option.type
    return (
        "/".join(map(str, kind.choices))
        if isinstance(kind, click.Choice)
        else "N"
        if "integer" in kind.name
        else "TEXT"
    )


def _text(command: click.Command) -> str:
    """The help text of a command, with `\\b` paragraphs as code blocks."""
    blocks = []
    for block in inspect.cleandoc(command.help or "").split("\n\n"):
        if block.startswith("\b"):
            blocks.append("```\n" + "\n".join(line.removeprefix("  ") for line in block.splitlines()[1:]) + "\n```")
        else:
            blocks.append(" ".join(block.split()))
    return "\n\n".join(blocks)


_AS_DATA = """\
## Failures as data

With `--json`, `-o yaml` or `-o jsonl`, a failing command prints a structured result on stdout and a readable message
on stderr. Usage errors, such as an unknown option, are reported on stderr only.

* A change such as `hw stop web` prints the request (`hw.request/1`) with its `id`, `status` (`open`, `done` or
  `failed`) and a readable `result`. If `--timeout` expires, the request is still `open` and the exit status is 124.
* `hw run` prints the request when the task has finished. With `-d` or `--at` it returns immediately; use
  `hw requests ID` to get the result later.
* `hw validate` prints `valid: false` and the errors in `mistakes` (`hw.validate/1`), each with `file`, `line`, `col`,
  `message` and `hint`.
* Other commands print the error (`hw.error/1`) with `kind`, `code`, `message`, `hint` and `detail`, as in the
  [API](api.md). For an invalid configuration, `detail` contains the same `mistakes`."""


def exit_page() -> str:
    """The page about exit codes."""
    rows = [f"| {int(code)} | {code.meaning} |" for code in Exit]
    text = "Exit codes are stable across versions, so scripts can rely on them."
    table = "\n".join(["| code | meaning |", "|---|---|", *rows])
    return "\n\n".join(["# Exit codes", _WRITTEN, text, table, _AS_DATA]) + "\n"


def write(directory: Path) -> None:
    """Write both pages into a checkout."""
    for name, text in ((COMMANDS_FILE, command_page()), (EXITS_FILE, exit_page())):
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


if __name__ == "__main__":
    write(Path(sys.argv[1] if len(sys.argv) > 1 else "."))
