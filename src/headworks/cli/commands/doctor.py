"""`hw doctor`: runs the checks in `operations/doctor/`, and suggests a fix for each problem."""

from pathlib import Path

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.cli.text import Display
from headworks.client import Answer
from headworks.client.find_home import known_homes, not_running
from headworks.errors import NotFound, Refused
from headworks.exit_codes import Exit
from headworks.foundation.sizes import pluralize
from headworks.operations.doctor import CheckedPlatform, machine
from headworks.operations.doctor.catalog import all_checks, examine

NO_HOME = Path("/nowhere")


@declare(role="admin", recorded=None)
@click.command()
@click.argument("names", nargs=-1)
@click.option("-v", "--verbose", is_flag=True, help="Also show checks that pass.")
@output_options
@click.pass_obj
def doctor(cli: CliContext, names: tuple[str, ...], verbose: bool) -> None:
    """Diagnose problems and suggest fixes.

    With NAMES, runs only those checks, without a time limit; -v lists all checks. Makes no changes. Exits with status 1
    if a check fails.
    """
    checks = all_checks()
    for name in names:
        if name not in checks:
            raise NotFound(f"cannot find the check `{name}`", hint=f"available checks: {', '.join(checks)}")
    home = _home(cli)
    if home is None:
        if known_homes():
            cli.message(str(not_running(cli.home)))
            cli.message("running machine checks only")
        else:
            cli.message("no platform exists yet; running machine checks only")
        checks = {name: check for name, check in checks.items() if check in machine.CHECKS}
    chosen = {name: check for name, check in checks.items() if not names or name in names}
    response = examine(CheckedPlatform(home or NO_HOME, thorough=bool(names)), chosen)
    cli.show(
        response,
        lambda data, display: view(data, display, verbose),
        lambda data: [result["name"] for result in data["checks"] if result["troubles"]],
    )
    if any(result["troubles"] for result in response["checks"]):
        raise click.exceptions.Exit(Exit.FAILED)


def _home(cli: CliContext) -> Path | None:
    """The selected home, or None before the first `hw up`. Raises Refused if the choice is ambiguous."""
    try:
        home = cli.home.absolute()
    except Refused:
        if known_homes():
            raise
        return None
    return home if home.is_dir() else None


def view(response: Answer, display: Display, verbose: bool = False) -> list[str]:
    """The problems and their fixes. Passed checks are only counted, unless `verbose` is set."""
    lines = []
    for check in response["checks"]:
        name = display.paint(check["name"], "dim")
        if verbose and not check["troubles"]:
            lines.append(f"{display.paint('✓', 'green')} {check['title']}  {name}")
        for problem in check["troubles"]:
            lines += [f"{display.paint('✗', 'red')} {problem['text']}  {name}"]
            lines += [f"    {display.paint('fix', 'cyan')} {problem['fix']}"]
    failed = sum(not check["ok"] for check in response["checks"])
    passed = pluralize(len(response["checks"]) - failed, "check")
    lines.append(f"{passed} passed" + (f", {failed} failed" if failed else ""))
    return [*lines, *(display.paint(remark, "dim") for check in response["checks"] for remark in check["remarks"])]
