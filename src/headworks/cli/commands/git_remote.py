"""`hw git-remote`: creates an app's Git repository. Each push is built, tested and deployed.

Read next: `operations/releases/git_hooks.py`.
"""

import shlex
import shutil
import socket
import sys

import click

from headworks.cli.commands.deploy import new_app
from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.errors import NotFound, Refused
from headworks.host.accounts import login_name
from headworks.model.limits import NAME
lazy from headworks.host.releases.folders import AppFolder
lazy from headworks.host.releases.repository import BRANCH, HOOKS, install
lazy from headworks.operations.releases.build_account import check_owner
lazy from headworks.operations.releases.installations import installation_of, reserve
lazy from headworks.operations.releases.source_choices import continued

HOOK = """#!/bin/sh
# Written by `hw git-remote`; call it again after Headworks or its Python has moved.
home=$(cat ../../.headworks-home 2>/dev/null || (cd ../../.. && pwd))
HEADWORKS_HOME=$home exec {python} -m headworks.cli.releases.git_hooks {hook} {app}
"""


@declare(role="admin", recorded="by_command", linux_feature="releases")
@click.command("git-remote")
@click.argument("app")
@click.option("--of", "source", metavar="NAME", callback=new_app, help="Make APP another installation of the app NAME.")
@output_options
@click.pass_obj
def git_remote(cli: CliContext, app: str, source: str | None) -> None:
    """Set up deployment with `git push`.

    Creates a git repository for the app and prints its URL. A push to `main` is built and tested, with the output shown
    by git. If either step fails, the push is rejected; otherwise the commit is deployed as by `hw deploy`. Running this
    command again rewrites the hooks and repairs a repository corrupted by a power failure.
    """
    if not NAME.fullmatch(app) or app == "main":
        hint = "use letters, digits, `-` and `_`; `main` is reserved for the units in platform.yaml"
        raise Refused(f"cannot create a repository: `{app}` is not a valid app name", hint=hint)
    if shutil.which("git") is None:
        raise NotFound("cannot create a repository: `git` is not installed", hint="install git on this machine")
    home = cli.home.absolute()
    cli.client().platform()  # fails unless the platform is running
    check_owner(home)
    if source is not None:
        reserve(cli.client(), continued(installation_of(cli.client(), app), app, source, may_create=True))
    app_directory = AppFolder(home, app)
    app_directory.path.parent.mkdir(mode=0o755, exist_ok=True)
    app_directory.create()
    hooks = {hook: HOOK.format(python=shlex.quote(sys.executable), hook=hook, app=app) for hook in HOOKS}
    for reference in install(app_directory, hooks):
        cli.message(f"removed the corrupt reference {reference}; push it again", "yellow")
    url = f"{login_name()}@{socket.gethostname()}:{app_directory.repository}"
    response = {
        "schema": "hw.git-remote/1",
        "app": app,
        "path": str(app_directory.repository),
        "url": url,
        "branch": BRANCH,
    }
    cli.show(response, lambda data, _: _lines(data, cli.platform), lambda data: [data["path"]])


def _lines(response: dict[str, str], platform: str) -> list[str]:
    remote = platform.partition(" ")[0]
    return [
        f"git remote add {remote} {shlex.quote(response['path'])}",
        f"git remote add {remote} {shlex.quote(response['url'])}   # from another machine",
        f"git push {remote} {response['branch']}",
    ]
