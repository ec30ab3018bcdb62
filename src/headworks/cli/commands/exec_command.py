"""`hw exec`: runs a command with the environment, user and working directory of a unit.

The command replaces the `hw` process, so the terminal, stdin, signals and the exit status need no forwarding.
"""

import os
import signal
from collections.abc import Mapping, Sequence
from typing import NoReturn

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import home_option, unit_name
from headworks.client.responses import ExecSettings
from headworks.errors import Error
from headworks.host.accounts import become, user_of
from headworks.host.cgroups.run_group import group_name
from headworks.host.containers.podman import Podman
from headworks.names import abbreviations, short
from headworks.native.accounts import Account, effective_uid
from headworks.native.programs import find_program, has_directory, replace_process
from headworks.native.signals import NUMBERS

TERMINAL_VARIABLES = ("TERM", "COLORTERM", "NO_COLOR")
NOT_EXECUTABLE, NOT_FOUND = 126, 127  # as in a POSIX shell


@declare(role="admin", recorded="by_command", reads_stdin=True)
@click.command("exec")
@unit_name()
@click.argument("command", nargs=-1, required=True, metavar="-- COMMAND...")
@home_option
@click.pass_obj
def exec_command(cli: CliContext, name: str, command: tuple[str, ...]) -> None:
    """Run a command in the environment of a unit.

    The command has the unit's variables, secrets, user, working directory and release, and uses your terminal and
    stdin. The unit must be on this node, but need not be running. The exit status is that of the command, 126 if it
    cannot be executed, or 127 if it is not found.

    For a unit with `image:`, the command runs in its container, which must be running.
    """
    exec_in_unit(cli, name, command)


def exec_in_unit(
    cli: CliContext,
    name: str,
    command: Sequence[str],
    env: Mapping[str, str] | None = None,
    *,
    keeps_directory: bool = False,
) -> NoReturn:
    """Replace this process with the command. `env` overrides variables of the unit."""
    settings = cli.client().fetch(ExecSettings, "POST", "/v1/exec", {"name": name})
    for word, unit in abbreviations([name], [settings["instance"]]).items():
        cli.message(f"interpreting {word} as {short(unit)}", "yellow")
    terminal = {variable: os.environ[variable] for variable in TERMINAL_VARIABLES if variable in os.environ}
    variables = {**terminal, **settings["env"], **(env or {})}
    podman = Podman(str(cli.home.absolute()))
    cli.record.finish("started")
    _enter(settings, user_of(cli.home), keeps_directory=keeps_directory)
    if keeps_directory and not settings.get("container"):
        command = [resolve_unit_file(word, settings["directory"]) for word in command]
    if run := settings.get("container"):
        options = ["--interactive", *(f"--env={name}" for name in variables)]
        options += ["--tty"] if os.isatty(0) and os.isatty(1) else []
        command = podman.command("exec", "--detach-keys=", *options, group_name(run), *command)
        variables |= podman.environment
    for number in (NUMBERS["PIPE"], NUMBERS["XFSZ"]):  # Python ignores these, and the command would inherit that
        if number in signal.valid_signals():
            signal.signal(number, signal.SIG_DFL)
    try:
        # execvpe would report a missing program as "permission denied" if PATH has an inaccessible directory.
        is_found = has_directory(command[0]) or find_program(command[0], ".", variables["PATH"])
        if not is_found and not any(
            os.path.exists(os.path.join(directory, command[0])) for directory in os.get_exec_path(variables)
        ):
            raise FileNotFoundError
        replace_process(command, variables)
    except FileNotFoundError, ValueError:
        hint = f"the working directory is {os.getcwd()}, and PATH is {variables['PATH']}"
        raise Error(f"cannot run `{command[0]}`: program not found", hint=hint, exit_code=NOT_FOUND) from None
    except OSError as error:
        raise Error(f"cannot run `{command[0]}`: {str(error.strerror).lower()}", exit_code=NOT_EXECUTABLE) from None


def resolve_unit_file(word: str, directory: str) -> str:
    """Let a relative name reach a file of the unit, such as a recipe's script, if the current directory has none."""
    name = word.partition("=")[2] if word.startswith("--") else word
    path = os.path.join(directory, name)
    is_directory = "/" in name and os.path.isdir(path)  # a bare word could as well be the name of a database
    if (os.path.isfile(path) or is_directory) and not os.path.lexists(name):
        return word.removesuffix(name) + path
    return word


def _enter(settings: ExecSettings, owner: Account | None, *, keeps_directory: bool) -> None:
    """Switch to the unit's user, directory and umask. `owner` is the platform's user, unless that is root."""
    if owner is not None and effective_uid() == 0:
        become(owner)
    elif settings["user"] is not None:
        assert settings["group"] is not None
        os.setgroups(settings["extra_groups"])
        os.setgid(settings["group"])
        os.setuid(settings["user"])
    try:
        os.chdir(os.getcwd() if keeps_directory else settings["directory"])
    except OSError:
        if not keeps_directory:
            raise
        os.chdir("/")  # the user may not enter it
    if settings["umask"] is not None:
        os.umask(settings["umask"])
