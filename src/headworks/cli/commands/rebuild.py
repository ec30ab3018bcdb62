"""`hw app rebuild`, and the rebuild that precedes a rollback to a stale release.

Read next: `operations/releases/rebuilding.py`.
"""

from collections.abc import Callable

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.client.responses import Upgrade
from headworks.errors import Error, NotFound, Refused
from headworks.model.limits import NAME
from headworks.operations.listener import Listener
lazy from headworks.cli.progress import until_closed
lazy from headworks.host.releases.defects import STALE
lazy from headworks.operations.releases.deployment import releases_of
lazy from headworks.operations.releases.rebuilding import Rebuild


@declare(role="admin", recorded="by_command", linux_feature="releases")
@click.command()
@click.argument("app")
@click.argument("release", required=False)
@output_options
@click.pass_obj
def rebuild(cli: CliContext, app: str, release: str | None) -> None:
    """Rebuild a release on this node.

    Runs `build:` of RELEASE, by default the current one, with the environment of your shell. Then restarts the services
    that use the release. Tests and migrations do not run. If the build fails, the previous files stay in place.
    """
    client = cli.client()
    known = releases_of(client, app) if NAME.fullmatch(app) else []
    name = release or next((entry["name"] for entry in known if entry["state"] == "current"), "")
    if name not in (entry["name"] for entry in known):
        hint = "list apps with `hw app ls` and releases with `hw releases APP`"
        raise NotFound(f"cannot find {release or 'a current release'} of {app}", hint=hint, code="no_such_release")
    operation = Rebuild(Listener(cli.message), client, app, name)
    operation.in_foreground(force=True)
    if request := operation.restart_services():
        request = until_closed(cli, client, request, timeout_s=None)
        if request["status"] == "failed":
            hint = "the build succeeded; `hw why UNIT` explains the failure"
            raise Error(f"cannot restart {app} {name}: {request['result']}", hint=hint)
    result = {"schema": "hw.rebuild/1", "app": app, "release": name}
    cli.show(result, lambda *_: [f"rebuilt {app} {name}"], lambda _: [name])


def with_rebuild(cli: CliContext, app: str, request: Callable[[], Upgrade]) -> Upgrade:
    """Request an upgrade or rollback. If its target is stale, rebuild it while the current release keeps running."""
    try:
        return request()
    except Refused as error:
        if error.code != STALE or "release" not in error.detail:
            raise
        Rebuild(Listener(cli.message), cli.client(), app, error.detail["release"]).in_foreground(force=False)
    return request()
