"""`hw doctor`: many small checks, each with what to do about what it finds. The checks themselves: `checks/`."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import click

from headworks.cli.checks import Check, CheckedPlatform, Problem, Remark, machine
from headworks.cli.checks.catalog import all_checks
from headworks.cli.context import CliContext
from headworks.cli.options import answer_options
from headworks.cli.text import Display, many
from headworks.client import Answer
from headworks.client.find_home import known_homes, not_running
from headworks.errors import NotFound, Refused
from headworks.exit_codes import Exit
from headworks.file_timeouts import in_time

NOWHERE = Path("/nowhere")
CHECK_S_MAX = 20.0  # of one that was not named


@click.command()
@click.argument("names", nargs=-1)
@click.option("-v", "--verbose", is_flag=True, help="Also show checks that pass.")
@answer_options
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
    answer = examine(CheckedPlatform(home or NOWHERE, thorough=bool(names)), chosen)
    cli.show(
        answer,
        lambda shown, display: view(shown, display, verbose),
        lambda shown: [one["name"] for one in shown["checks"] if one["troubles"]],
    )
    if any(one["troubles"] for one in answer["checks"]):
        raise click.exceptions.Exit(Exit.FAILED)


def _home(cli: CliContext) -> Path | None:
    """The home that is meant; None before the first `hw up`. Raises Refused when several may be meant."""
    try:
        home = cli.home.absolute()
    except Refused:
        if known_homes():
            raise
        return None
    return home if home.is_dir() else None


def examine(place: CheckedPlatform, checks: dict[str, Check]) -> Answer:
    """`hw.doctor/1`: every check with the troubles that it found."""
    found = []
    for name, check in checks.items():
        remarks = []
        try:
            told = list(check(place)) if place.thorough else in_time(partial(list, check(place)), CHECK_S_MAX)
            troubles = [one._asdict() for one in told if isinstance(one, Problem)]
            remarks = [one.text for one in told if isinstance(one, Remark)]
        except Exception as error:  # one that cannot look is a finding, not the end of the examination
            troubles = [
                Problem(
                    f"cannot run this check ({type(error).__name__}: {error})",
                    "fix the reported error and run the check again",
                )._asdict()
            ]
        place.reported.extend(trouble["text"] for trouble in troubles)
        title = (check.__doc__ or name).strip().splitlines()[0]
        found.append({"name": name, "title": title, "ok": not troubles, "troubles": troubles, "remarks": remarks})
    return {"schema": "hw.doctor/1", "home": str(place.home), "checks": found}


def view(answer: Answer, display: Display, verbose: bool = False) -> list[str]:
    """The findings for people; what is in order is only counted."""
    lines = []
    for one in answer["checks"]:
        name = display.paint(one["name"], "dim")
        if verbose and not one["troubles"]:
            lines.append(f"{display.paint('✓', 'green')} {one['title']}  {name}")
        for trouble in one["troubles"]:
            lines += [f"{display.paint('✗', 'red')} {trouble['text']}  {name}"]
            lines += [f"    {display.paint('fix', 'cyan')} {trouble['fix']}"]
    bad = sum(not one["ok"] for one in answer["checks"])
    good = many(len(answer["checks"]) - bad, "check")
    lines.append(f"{good} passed" + (f", {bad} failed" if bad else ""))
    return [*lines, *(display.paint(remark, "dim") for one in answer["checks"] for remark in one["remarks"])]
