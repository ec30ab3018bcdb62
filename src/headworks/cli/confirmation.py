"""`--yes` and the question that a terminal asks in its place, for changes that delete stored data."""

import sys
from collections.abc import Callable
from typing import Any

import click

from headworks.cli.context import CliContext
from headworks.errors import Refused
lazy from headworks.operations.consent import Consent


def yes_option[Function: Callable[..., Any]](function: Function) -> Function:
    """Add `--yes`."""
    return click.option("--yes", is_flag=True, help="Confirm a change that deletes stored data.")(function)


def consent_of(cli: CliContext, *, yes: bool) -> Consent:
    """Only a person at a terminal is asked."""

    def ask(refusal: Refused) -> bool:
        cli.message("this change deletes stored data:", "red")
        for line in refusal.detail["deletions"]:
            cli.message(f"  {line}", "red")
        return click.confirm("Delete it?", err=True)

    can_ask = cli.is_person and sys.stdin is not None and sys.stdin.isatty() and sys.stderr.isatty()
    return Consent(is_given=yes, ask=ask if can_ask else None)
