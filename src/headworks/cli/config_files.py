"""The steps of `hw plan`, `apply` and `up` that differ when the files come from another machine.

Read next: `remote/working_copy.py`.
"""

from contextlib import AbstractContextManager, nullcontext

from headworks.cli.context import CliContext
from headworks.client import Answer
lazy from headworks.config import Checks, Loaded, load

FILES_SHOWN_MAX = 50


def load_files(cli: CliContext, paths: list[str]) -> Loaded:
    """Load and validate a configuration for the selected home."""
    return cli.working_copy.load() if cli.working_copy else load(paths, checks=Checks.here(cli.home))


def files_installed(cli: CliContext, loaded: Loaded) -> AbstractContextManager[Loaded]:
    """The block in which the configuration is submitted."""
    return cli.working_copy.installed() if cli.working_copy else nullcontext(loaded)


def file_fields(cli: CliContext) -> Answer:
    """The fields of `hw.plan/1` for changed files."""
    steps = cli.working_copy.steps if cli.working_copy else {}
    return {"changed": True, "files": [{"file": name, "step": step} for name, step in steps.items()]} if steps else {}


def with_file_lines(cli: CliContext, plan: list[str]) -> list[str]:
    """Add the changed files to the text of a plan."""
    files = file_fields(cli).get("files")
    if not files or cli.working_copy is None:
        return plan
    return [
        *(line.replace("nothing to change", "no settings change") for line in plan),
        "files (a running service keeps its old code until it restarts):",
        *(f"  {entry['step']}  {entry['file']}" for entry in files[:FILES_SHOWN_MAX]),
        *([f"  and {len(files) - FILES_SHOWN_MAX} more"] if len(files) > FILES_SHOWN_MAX else []),
        *(f"DATA AT RISK: replaces {name}, which was written on the server" for name in cli.working_copy.at_risk),
    ]


def next_step(cli: CliContext, command: str) -> str:
    """The last line of a plan that has changes and can be applied."""
    return f"{'an administrator can ' if cli.is_restricted else ''}run `{command}` to apply this plan"
