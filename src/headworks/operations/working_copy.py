"""Loads the stages of a platform or app from its files alone: no home, server or secret is needed."""

import os
import re
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from headworks.client import find_home
from headworks.config import Checks, ConfigError, load
from headworks.config.deployed_app import APP_FILES, PlatformContext, app_name, load_app
from headworks.config.reading.diagnostics import Report
from headworks.config.reading.layers import read_app
from headworks.config.run_environment import RunFacts, expand_unit
from headworks.connector_api.declaration import UNRESOLVED
from headworks.home import apps_directory
from headworks.model.specs import PlatformSpec, TopicSpec, UnitSpec
from headworks.model.stage.specs import StageSpec, stage_in
from headworks.stage.offline.runner import OfflineStage
from headworks.stage.transforms.decoding import REGISTRY_VARIABLE

CONFIG_HINT = "if the app uses topics, services or variables of its platform, add `--config PLATFORM.yaml`"
_PRIVATE = re.compile(r"(?<!\$)\$\{(?:secret|file|label):(?:[^{}]|\{[^{}]*\})*\}")


class WorkingCopy(NamedTuple):
    """A platform, including the units of `app` if that is read from `app_directory`."""

    platform: PlatformSpec
    app: str = "main"
    app_directory: str = ""

    @property
    def stages(self) -> dict[str, StageSpec]:
        """The stages and rules, by full name."""
        return {name: unit.stage for name, unit in self.platform.units.items() if unit.stage}

    def expanded(self, unit: UnitSpec, home: str) -> OfflineStage:
        """A stage with its variables, files and secrets."""
        is_own = bool(self.app_directory) and unit.app == self.app
        if is_own:
            unit = replace(unit, vars={"data_dir": f"{apps_directory(home)}/{unit.app}/data"})
        facts = RunFacts(
            home,
            f"{unit.full_name}#0",
            time.time(),
            self.platform.name,
            self.platform.root,
            app_dir=self.app_directory if is_own else "",
            interpreter_dir=os.path.dirname(sys.executable),
            path=os.environ.get("PATH", ""),
        )
        launch = expand_unit(unit, facts)
        spec = stage_in(launch.env)
        return OfflineStage(unit.full_name, spec, launch.env, launch.directory)

    def isolated(self, name: str, home: str) -> OfflineStage:
        """Like `expanded`, with a placeholder for each value that only the real machine has."""
        unit, spec = self.platform.units[name], self.stages[name]
        spec = replace(
            spec,
            source=_PRIVATE.sub(UNRESOLVED, spec.source),
            targets=tuple(_PRIVATE.sub(UNRESOLVED, target) for target in spec.targets),
            options=_with_placeholders(spec.options),
            lookups=_with_placeholders(spec.lookups),
        )
        env = _with_placeholders(unit.env) | {REGISTRY_VARIABLE: ""}
        return self.expanded(replace(unit, stage=spec, env=env, env_file=(), health=None), home)


def _with_placeholders(texts: Mapping[str, str]) -> dict[str, str]:
    return {name: _PRIVATE.sub(UNRESOLVED, text) for name, text in texts.items()}


def has_app(directory: Path) -> bool:
    """Whether the directory has an app.yaml."""
    return any((directory / name).is_file() for name in APP_FILES)


def load_platform(layers: Sequence[str], home: str | None = None) -> WorkingCopy:
    """With a `home`, services have their real addresses, and the secrets must exist."""
    return WorkingCopy(load(layers, checks=Checks(environment=dict(os.environ), home=home)).spec)


def assumed_platform(topics: Iterable[str], directory: Path) -> PlatformSpec:
    """Stands in for the unknown platform of an app. It has those of the topics that the app does not declare."""
    file = next(str(directory / name) for name in APP_FILES if (directory / name).is_file())
    trees = read_app(file, app_name(directory, str(directory)), Report()).apps.values()
    declared = {name for tree in trees for name in getattr(tree.get("topics"), "entries", ())}
    assumed = {name: TopicSpec(name) for name in topics if name not in declared}
    return PlatformSpec("platform", {}, root=str(directory.absolute()), topics=assumed)


def with_app(platform: PlatformSpec, directory: Path, home: str) -> WorkingCopy:
    """The platform as it would be after a deployment of the directory."""
    directory = directory.resolve()
    name = app_name(directory, str(directory))
    app = load_app(directory, PlatformContext(platform, home), Checks(environment=dict(os.environ))).spec
    others = {full: unit for full, unit in platform.units.items() if unit.app != name}
    return WorkingCopy(
        replace(platform, units=others | app.units, topics=platform.topics | app.topics), name, str(directory)
    )


@contextmanager
def offline_context(directory: Path, layers: Sequence[str]) -> Iterator[PlatformContext]:
    """The platform of an app as its files describe it: `layers`, the nearest platform.yaml, or else an empty one."""
    if not layers and (file := find_home.file_above(Path(os.path.abspath(directory)))):
        layers = [str(file)]
    platform = (
        load_platform(layers).platform if layers else PlatformSpec("platform", {}, root=os.path.abspath(directory))
    )
    with tempfile.TemporaryDirectory(prefix="hw-offline-") as home:
        try:
            yield PlatformContext(platform, home, may_run_here=lambda _: False, is_offline=True)
        except ConfigError as error:
            error.hint = error.hint if layers else CONFIG_HINT
            raise
