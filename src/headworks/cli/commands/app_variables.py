"""`hw app set`: shows and changes the variables of one installation of an app."""

import click
import msgspec

from headworks.cli.confirmation import consent_of, yes_option
from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.errors import NotFound
from headworks.foundation.control_characters import strip_controls
from headworks.model.limits import NAME
from headworks.model.releases.releases import OF_FILES, OF_PLATFORM
from headworks.operations.listener import Listener
lazy from headworks.cli.commands.deploy import show_result
lazy from headworks.operations.releases import deployment, installations


@declare(role="admin", recorded="by_command", linux_feature="releases")
@click.command("set")
@click.argument("app")
@click.argument("variables", nargs=-1, metavar="[NAME=VALUE]...")
@click.option("--unset", multiple=True, metavar="NAME", help="Return to the value in app.yaml. Repeatable.")
@yes_option
@output_options
@click.pass_obj
def set_variables(cli: CliContext, app: str, variables: tuple[str, ...], unset: tuple[str, ...], yes: bool) -> None:
    """Set or list the variables of a deployed app.

    They override the `vars` of its app.yaml, in later deployments too. The current release is redeployed with them, and
    is rebuilt only if its build uses them.
    """
    client, changes = cli.client(), installations.parse_variables(variables, unset)
    consent = consent_of(cli, yes=yes)
    is_valid = NAME.fullmatch(app) and app not in (OF_FILES, OF_PLATFORM)
    if not is_valid or (installation := installations.installation_of(client, app)) is None:
        raise NotFound(f"cannot find the deployed app {app!r}", hint="for a new one, use `hw deploy --var NAME=VALUE`")
    if not changes:
        lines = [strip_controls(f"{name}={value}") for name, value in installation.vars.items()]
        response = {"schema": "hw.installation/1", "source": "", "vars": {}, **msgspec.to_builtins(installation)}
        cli.show(response, lambda *_: lines or [f"{app} has only the variables of its app.yaml"])
    elif (result := deployment.redeploy(Listener(cli.message), client, app, changes, consent)) is not None:
        show_result(cli, result)
    else:
        installations.reserve(client, installations.with_variables(installation, changes))
        cli.message(f"{app} gets the variables with its next deployment")
