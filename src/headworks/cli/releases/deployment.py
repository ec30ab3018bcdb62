"""Deployment: hands a complete release to the platform, follows its rollout, and removes old releases.

Who calls this: `cli/commands/deploy.py`, `git_hooks.py`. Read next: `preparation.py`.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

import msgspec

from headworks.cli.context import CliContext
from headworks.cli.releases.preparation import CompleteRelease, Listener, Source, prepare
from headworks.cli.upgrade_progress import follow
from headworks.client import CHANGE_S, Answer, Client
from headworks.client.find_home import shown_name
from headworks.config.deployed_app import Surroundings
from headworks.errors import Error, NotFound, Unavailable
from headworks.host.releases.build_records import forget
from headworks.host.releases.folders import AppFolder, remove_old
from headworks.host.releases.shared_sources import forget_sources
from headworks.model.specs import PlatformSpec
from headworks.nodes.identity import load


def make(cli: CliContext, client: Client, source: Source) -> CompleteRelease:
    """Prepare a release of this source. Its steps and the output of its build are shown on stderr."""

    def known(app: str) -> Mapping[str, str]:
        return {one["name"]: one["digest"] for one in releases_of(client, app)}

    return prepare(source, surroundings(client), known, listener(cli))


def surroundings(client: Client) -> Surroundings:
    """The platform as it is applied now."""
    spec = client.config(everything=True).get("spec")
    platform = msgspec.convert(spec, PlatformSpec) if spec else PlatformSpec(shown_name(client.home), {})
    return Surroundings(platform, str(client.home.absolute()), has_nodes=load(client.home) is not None)


def listener(cli: CliContext) -> Listener:
    """Shows steps and output on stderr."""
    return Listener(cli.message, lambda line: cli.message(f"  {line}", "dim"))


def announce(client: Client, made: CompleteRelease, what: str = "releases") -> Answer:
    """Tell the platform about a complete release. The answer has its number, and the request that rolls it out. `what`:
    the part of the API that takes it.
    """
    release = made.release
    try:
        answer = client.call("POST", f"/v1/apps/{release.app}/{what}", msgspec.to_builtins(release), timeout_s=CHANGE_S)
    except Error as error:
        may_be_known = isinstance(error, Unavailable) and "unsent" not in error.detail
        if made.folder is not None:
            made.folder.complete() if may_be_known else made.folder.discard()
        raise
    if made.folder is not None:
        made.folder.complete()
    return answer


def roll_out(
    cli: CliContext, client: Client, made: CompleteRelease, announced: Answer, *, timeout_s: float | None = None
) -> int:
    """Follow the rollout to its end; the result is its exit code. Then old releases are not needed any more."""
    app = made.release.app
    code = follow(cli, client, app, announced["request"], timeout_s=timeout_s)
    remove_unneeded(cli, client, made)
    return code


def remove_unneeded(cli: CliContext, client: Client, made: CompleteRelease) -> None:
    """Remove old releases of an app."""
    app = made.release.app
    folder = AppFolder(Path(client.home), app)
    for name in remove_old(folder, lambda: needed(releases_of(client, app), made.keep)):
        cli.message(f"removed {app} {name}: the {made.keep} newest releases that were not rolled back are kept")
    forget(folder)
    forget_sources(folder)


def needed(known: Sequence[Answer], keep: int) -> Collection[str]:
    """The names of the releases whose folders stay: those in use or marked by users, the newest that have not failed,
    and the very newest. So a series of bad releases does not remove the good ones. Pure.
    """
    newest = sorted(known, key=lambda one: -one["number"])
    good = dict.fromkeys(one["name"] for one in newest if one["state"] != "rolled back")
    needed = (one["name"] for one in known if one["in_use"] or one.get("kept"))
    return {*list(good)[:keep], *(one["name"] for one in newest[:1]), *needed}


def releases_of(client: Client, app: str) -> list[Answer]:
    """The releases of an app that the platform knows; none for a new app."""
    try:
        found: list[Answer] = client.call("GET", f"/v1/apps/{app}/releases")["releases"]
    except NotFound:
        return []
    return sorted(found, key=lambda one: one["number"])
