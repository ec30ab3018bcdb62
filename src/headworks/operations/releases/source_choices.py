"""Decides which files of a source are deployed, and as which app."""

from collections.abc import Iterator, Mapping
from pathlib import Path

from headworks.config.deployed_app import APP_FILES, LoadedApp, skips_ignored
from headworks.config.secrets import referenced_secrets
from headworks.errors import Refused
from headworks.host.releases.ignored_files import ignored_paths, is_in_work_tree
from headworks.model.releases.installations import Installation
from headworks.model.specs import UnitSpec


def skipped_files(source: Path, home: Path) -> list[Path]:
    """The paths that Git ignores, unless the app keeps them. Raises Refused."""
    if source.resolve().is_relative_to(home.resolve()) or not is_in_work_tree(source) or not skips_ignored(source):
        return []
    return [source.resolve() / name for name in ignored_paths(source)]


def continued(existing: Installation | None, app: str, declared: str, *, may_create: bool) -> Installation:
    """The installation `app` of the source that declares the name `declared`. Raises Refused for another source."""
    source = "" if declared == app else declared
    if existing is None and (may_create or not source):
        return Installation(app, source)
    if existing is None:
        hint = f"to install it under both names, run `hw git-remote {app} --of {declared}` or `hw deploy --app {app}`"
        raise Refused(f"cannot deploy {declared} as {app}: its {APP_FILES[0]} declares `app: {declared}`", hint=hint)
    if existing.source != source:
        installed = existing.source or app
        message = f"cannot deploy {declared} as {app}: that would replace an installation of {installed}"
        raise Refused(message, hint=f"choose another name, or deploy a source with `app: {installed}`")
    return existing


def shared_secrets(app: str, loaded: LoadedApp, applied: Mapping[str, UnitSpec]) -> Iterator[str]:
    """Warn when an app first declares a generated secret that another app already uses."""
    for secret in sorted(loaded.settings.secrets):
        users = {unit.app for unit in applied.values() if secret in referenced_secrets(unit)}
        if users and app not in users:
            yield (
                f"warning: {', '.join(sorted(users))} already uses the secret `{secret}`, so {app} gets the same "
                "value; for a value of its own, rename the secret"
            )
