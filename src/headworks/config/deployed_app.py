"""Loads the `app.yaml` in a release directory.

An app is loaded like the units of platform.yaml, with two differences. It sees only the applied platform: its variables
and the names of its other units, topics and pools. And its specs must not contain the path of the home, which may be
moved. Such paths become `${version_dir}` and `${data_dir}`, which are expanded when a run starts. Watched directories
are needed before that, so they become `modules/APP/…` (`home.watched_path`).

Called by `operations/releases/preparation.py`. Read next: `loading.py`.
"""

import hashlib
import os
import re
from collections.abc import Callable, Mapping, Sequence, Set
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

import msgspec

from headworks.config.building.build_env import resolve_build_env
from headworks.config.building.declared import Declared
from headworks.config.building.divided_files import check_divided_files
from headworks.config.building.equal_keys import check_equal_keys
from headworks.config.building.host_checks import Checks
from headworks.config.installation import installed
from headworks.config.loading import Loading, LoadingApp
from headworks.config.reading.diagnostics import Diagnostic, Location, Report
from headworks.config.reading.layers import MAIN, Sources, read_app
from headworks.config.reading.regular_files import read_regular_file
from headworks.config.reading.variables import Scope, VariableError
from headworks.config.reading.yaml_nodes import (
    TEXT_BYTES_MAX,
    MappingNode,
    Node,
    ScalarNode,
    core_value,
    read,
    top_scalar,
)
from headworks.config.recipes.binding import Binder
from headworks.config.recipes.shared_data import check_shared_data
from headworks.config.schema.platform import Application, ConfigFile
from headworks.config.schema.units import Service
from headworks.config.schema.upgrade import ReleaseSettings
from headworks.config.schema.validate import ValidationContext, find_node, report_variable
from headworks.config.secrets import referenced_secrets
from headworks.errors import NotFound, Refused
from headworks.home import Layout, apps_directory
from headworks.model.limits import NAME, RELEASE
from headworks.model.recipes.bindings import provisions_of
from headworks.model.releases.installations import Installation
from headworks.model.releases.releases import OF_PLATFORM
from headworks.model.scheduling.triggers import File
from headworks.model.specs import PlatformSpec, TopicSpec, UnitSpec
from headworks.model.stage.specs import StoredLists

APP_FILES = ("app.yaml", "app.yml")
NEEDED_EARLY = frozenset({"triggers", "watch", "description", "labels", "content"})  # fields that are never expanded
_PLATFORM_FILE = "platform.yaml"
_VERSION = re.compile(r"\$\{version(?::-|\})")


class FileMigration(Protocol):
    """Converts the files of a release that an earlier version has stored; see `migrations/app_files.py`."""

    def convert_tree(self, tree: MappingNode) -> None: ...

    def convert_spec(self, spec: PlatformSpec, directories: Mapping[str, str]) -> PlatformSpec: ...


@dataclass(frozen=True)
class PlatformContext:
    """The target of a deployment: the applied platform and its home. `has_nodes`: other nodes may also run the app."""

    platform: PlatformSpec
    home: str
    has_nodes: bool = False
    may_run_here: Callable[[UnitSpec], bool] = lambda unit: True  # other units are checked on their own nodes
    generates_secrets: bool = True  # False on a node that receives the release from another
    # Fetches secrets from other nodes. Arguments: the app, the names that it uses, and those that it would generate.
    pull_secrets: Callable[[str, Set[str], Set[str]], None] = lambda app, names, generated: None
    find_installation: Callable[[str], Installation | None] = lambda app: None  # the current settings of an app
    installation: Installation | None = None  # the settings to load the app with
    running_units: Set[str] | None = None  # set on an edge node, where other units may lack their secrets
    is_offline: bool = False  # the home is temporary, so neither secrets nor this machine are checked
    # The lists of its stages by name, if a registered release is loaded again.
    stored_lists: Callable[[], Mapping[str, StoredLists]] = dict
    migration: FileMigration | None = None


@dataclass(frozen=True)
class LoadedApp:
    """A valid app: its units, topics and deployment settings.

    `files` are its configuration files, relative to its directory. `tests` maps short unit names to test commands.
    """

    spec: PlatformSpec
    settings: Application
    files: tuple[str, ...]
    warnings: tuple[Diagnostic, ...] = ()
    tests: Mapping[str, Sequence[Sequence[str]]] = field(default_factory=dict)
    secrets: frozenset[str] = frozenset()  # to generate if they are missing
    node_list_files: tuple[str, ...] = ()  # like `files`: those whose rows are assigned to nodes

    @property
    def build_secrets(self) -> set[str]:
        """The names of the secrets in `build_env`."""
        return referenced_secrets(self.settings.build_env)

    def release_settings(self, directory: Path) -> dict[str, Any]:
        """The settings that no spec contains, by key. `directory` is the one that the app was loaded from."""
        settings = {key: getattr(self.settings, key) for key in (*ReleaseSettings.model_fields, "secrets")}
        commands = {"build": self.settings.build, "test": self.settings.test}
        unit_tests = {
            f"{'stage' if unit.stage else unit.kind}s.{unit.name}.test": self.tests.get(unit.name, ())
            for unit in self.spec.units.values()
        }

        def movable(text: str) -> str:
            return text.replace(str(directory), "${version_dir}")

        for key, lines in (commands | unit_tests).items():
            settings.pop(key, None)
            for index, words in enumerate(lines):
                settings[f"{key}[{index}]" if index else key] = list(map(movable, words))
        return settings | {"build_env": {name: movable(value) for name, value in self.settings.build_env.items()}}

    @property
    def build_inputs(self) -> str:
        """A digest of the settings through which variables can affect the build."""
        return hashlib.sha256(f"{self.settings.build} {sorted(self.settings.build_env.items())}".encode()).hexdigest()


def app_name(directory: Path, source: str) -> str:
    """Read the app's name from its directory, before the build. Raises NotFound if there is no `app.yaml`."""
    file = next((directory / name for name in APP_FILES if (directory / name).is_file()), None)
    if file is None:
        hint = "create the file, starting with `app: NAME`"
        if (directory / _PLATFORM_FILE).exists():
            hint = (
                f"use `hw up` to run a {_PLATFORM_FILE}; to deploy, declare the units in an {APP_FILES[0]} with "
                "`app: NAME`"
            )
        if (directory / "Procfile").exists():
            hint = "run `hw import Procfile --app NAME --write` to generate it from the Procfile"
        raise NotFound(f"cannot deploy {source}: it has no {APP_FILES[0]}", hint=hint)
    text = read_regular_file(str(file), TEXT_BYTES_MAX)
    name, report = top_scalar(text, "app"), Report()
    if not name and read(text, file.name, report) is None and report.errors:  # `app:` may follow the error
        first = min(report.errors)
        raise Refused(f"cannot deploy {source}: {file.name}:{first.line}: {first.message}", hint=first.hint)
    if not NAME.fullmatch(name) or name in (MAIN, OF_PLATFORM):
        problem = f"invalid app name `{name}`" if name else f"{file.name} has no `app:` key"
        hint = f"write `app: NAME`, using letters, digits, `-` and `_`; `{MAIN}` is reserved for {_PLATFORM_FILE} and "
        hint += f"`{OF_PLATFORM}` for the platform itself"
        raise Refused(f"cannot deploy {source}: {problem}", hint=hint)
    return name


def skips_ignored(directory: Path) -> bool:
    """Read `skip_ignored`, which is needed before the source is copied."""
    file = next((directory / name for name in APP_FILES if (directory / name).is_file()), None)
    value = core_value(top_scalar(read_regular_file(str(file), TEXT_BYTES_MAX), "skip_ignored")) if file else None
    return value is not False


def load_app(directory: Path, around: PlatformContext, checks: Checks) -> LoadedApp:
    """Load the app from its release directory. Raises ConfigError with all errors."""
    name, report = app_name(directory, str(directory)), Report(is_registered=around.migration is not None)
    file = next(str(directory / path) for path in APP_FILES if (directory / path).is_file())
    sources = read_app(file, name, report)
    if name not in sources.apps:
        report.raise_errors()
    _check_sources(sources, name, report)
    if around.migration is not None:
        around.migration.convert_tree(sources.apps[name])
    if around.installation is not None:
        tree = installed(sources.apps[name], around.installation, set(around.platform.vars), report)
        name = around.installation.app
        sources.apps = {name: tree}
    loaded = _AppLoading(sources, report, checks, name, around)
    spec = loaded.run().spec
    existing_topics = loaded.topics_around
    assert loaded.settings is not None
    movable = _Movable(directory, around.home, name, loaded.settings.shared)
    units = {full: movable.unit(unit) for full, unit in spec.units.items()}
    topics = {path: movable.topic(topic) for path, topic in spec.topics.items() if path not in existing_topics}
    files = tuple(os.path.relpath(path, directory) for path in sources.files)
    app_spec = PlatformSpec(around.platform.name, units, topics=topics)
    if around.migration is not None:
        app_spec = around.migration.convert_spec(app_spec, movable.directories)
    return LoadedApp(
        app_spec,
        loaded.settings,
        files,
        tuple(sorted(report.warnings)),
        loaded.tests,
        frozenset(loaded.secrets),
        node_list_files=tuple(os.path.relpath(path, directory) for path in sorted(report.node_list_files)),
    )


def with_content(spec: PlatformSpec, release: str, digest: Callable[[tuple[str, ...]], str]) -> PlatformSpec:
    """Stamp each unit with its release and a digest of the files that it uses.

    `digest` hashes the given files of the release, or all of them if none are given.
    """
    units = {name: _with_content(unit, release, digest) for name, unit in spec.units.items()}
    return msgspec.structs.replace(spec, units=units)


def _with_content(unit: UnitSpec, release: str, digest: Callable[[tuple[str, ...]], str]) -> UnitSpec:
    upgrade = getattr(unit, "upgrade", None)
    content = digest(upgrade.files if upgrade is not None else ())
    if _VERSION.search(msgspec.json.encode(unit).decode()):  # the unit then differs in every release
        content += f" {release}"
    return msgspec.structs.replace(unit, version=release, content=content)


def _check_sources(sources: Sources, name: str, report: Report) -> None:
    """Check that the release contains exactly one app."""
    for other, tree in sources.apps.items():
        if other != name:
            node = tree.get("app")
            location = node.location if node is not None else tree.location
            report.add(location, f"this file declares an app other than `{name}`", "deploy each app separately")


class _AppLoading(Loading):
    """Loads one app in the context of the applied platform."""

    may_move = True

    def __init__(self, sources: Sources, report: Report, checks: Checks, app: str, around: PlatformContext) -> None:
        self.app, self.around = app, around
        self.settings: Application | None = None
        self.tests: dict[str, list[list[str]]] = {}
        platform, app_prefix = around.platform, f"{Layout.APPS}/{app}/"
        sources.apps = {MAIN: _platform_tree(platform, checks), app: sources.apps[app]}
        super().__init__(sources, report, checks)
        self.binder, self.generates_secrets = Binder(provisions_of(platform.units)), around.generates_secrets
        self.constants = {"data_dir": f"{apps_directory(around.home)}/{app}/data", "root_dir": platform.root}
        self.names = {name for name, unit in platform.units.items() if unit.app != app}
        self.topics_around = {
            name: topic for name, topic in platform.topics.items() if not topic.origin.startswith(app_prefix)
        }

    def head(self, app: LoadingApp) -> tuple[ConfigFile, str]:
        settings, zone = super().head(app)
        if app.name == MAIN:
            self.streams = self.around.platform.engines.get("streams", "embedded")
            self.topics |= self.topics_around
            platform = self.around.platform  # an app that reached a node without its pool must load there again
            in_use = {unit.pool for unit in platform.units.values() if unit.pool and unit.app == self.app}
            self.pool_names = {*platform.pools, *in_use}
        elif isinstance(settings, Application):
            self.settings = self._resolve_settings(app, settings)
        return settings, zone

    def check_deployment(self) -> None:
        if self.report.is_registered or not self.generates_secrets:  # this node or another has accepted the release
            return
        check_shared_data(self.units.values(), self.around.platform.units)
        if self.settings is not None and not self.settings.per_node_files:
            check_divided_files(self.units.values(), self.settings.shared, self.constants["data_dir"], self.around.home)
        if self.around.has_nodes:
            runs_here = any(self.may_run_here(unit) for _, unit in self.units.values())
            unseen = set[str]() if runs_here else self.topics.keys() - self.topics_around
            check_equal_keys(self.units.values(), self.topics, unseen)

    def may_run_here(self, unit: UnitSpec) -> bool:
        return self.around.may_run_here(unit)

    def built(self, declared: Declared) -> UnitSpec:
        """Build the spec. Tests are kept out of it, so that changing a test restarts nothing."""
        self.tests[declared.name] = _commands(declared.settings.test, declared.node, "test", declared.context)
        declared = msgspec.structs.replace(declared, stored_lists=lambda: self.around.stored_lists().get(declared.name))
        return super().built(declared)

    def _resolve_settings(self, app: LoadingApp, settings: Application) -> Application:
        """Substitute variables in the deployment settings."""
        context = self.context(app, MappingNode(app.tree.location), "")
        commands = {key: _commands(getattr(settings, key), app.tree, key, context) for key in ("build", "test")}
        if settings.release is not None and not RELEASE.fullmatch(settings.release):
            hint = "use up to 64 letters, digits, `.`, `_`, `+` and `-`, beginning with a letter or digit"
            self._refuse(app.tree, ("release",), f"invalid release name `{settings.release}`", hint)
        for index, path in enumerate(settings.shared):
            if problem := _shared_path_problem(path):
                hint = "use a path relative to the app's directory, such as `uploads/`"
                self._refuse(app.tree, ("shared", index), problem, hint)
            elif problem := _overlap_problem(path, settings.shared[:index]):
                self._refuse(app.tree, ("shared", index), problem, "keep one of them")
        if "data_dir" in getattr(app.tree.get("vars"), "entries", {}):
            self._refuse(app.tree, ("vars", "data_dir"), "`data_dir` is a built-in variable", "rename it")
        declared = Declared(
            app.name, "", "service", app.tree.location, app.tree, Service.defaults(), set(), "UTC", context
        )
        build_env = resolve_build_env(declared, settings.build_env, self.checks)
        return settings.model_copy(update={**commands, "build_env": build_env})

    def _refuse(self, tree: MappingNode, path: tuple[str | int, ...], message: str, hint: str) -> None:
        _, location, width = find_node(find_node(tree, path)[0], ())
        self.report.add(location, message, hint, width=width)


def _commands(commands: Sequence[Sequence[str]], tree: Node, key: str, context: ValidationContext) -> list[list[str]]:
    """Substitute variables in the commands under `key`."""
    resolved: list[list[str]] = [[] for _ in commands]
    for index, words in enumerate(commands):
        for number, word in enumerate(words):
            try:
                resolved[index].append(context.scope.constant(word))
            except VariableError as error:
                if "${secret:" in word:
                    error.hint = "pass the secret as an environment variable in `build_env:`"
                report_variable(error, find_node(tree, (key, index, number))[0], context)
    return resolved


def _shared_path_problem(path: str) -> str:
    parts = path.rstrip("/").split("/")
    if path.startswith("/") or ".." in parts:
        return f"`{path}` is not inside the release directory"
    if not parts[0] or "." in parts or "" in parts or parts[0] in APP_FILES:
        return f"`{path}` cannot be shared"
    return ""


def _overlap_problem(path: str, others: Sequence[str]) -> str:
    """Shared paths must not nest: each becomes a symlink, and the inner link would replace shared data."""
    for other in others:
        prefix, other_prefix = (f"{text.rstrip('/')}/" for text in (path, other))
        if prefix.startswith(other_prefix) or other_prefix.startswith(prefix):
            inner, outer = (path, other) if prefix.startswith(other_prefix) else (other, path)
            return (
                f"`{inner}` is inside `{outer}`, which is already shared"
                if prefix != other_prefix
                else f"`{path}` is listed twice"
            )
    return ""


def _platform_tree(platform: PlatformSpec, checks: Checks) -> MappingNode:
    """The part of platform.yaml that is visible to an app: the name, and the variables that resolve here."""
    location = Location(os.path.join(platform.root, _PLATFORM_FILE), 1)
    tree, variables = MappingNode(location), MappingNode(location)
    tree.put("platform", location, _text(platform.name, location))
    scope = Scope(platform.vars, {"platform": platform.name, "root_dir": platform.root}, checks.environment)
    for name, text in platform.vars.items():
        try:
            scope.resolve(text, platform.root)
        except VariableError:  # depends on the environment of `hw apply`, or on a unit
            continue
        variables.put(name, location, _text(text, location))
    tree.put("vars", location, variables)
    return tree


def _text(text: str, location: Location) -> Node:
    return ScalarNode(location, text, text, quoted=True)


class _Movable:
    """Replaces release paths with variables, so that specs remain valid when the home is moved."""

    def __init__(self, directory: Path, home: str, app: str, shared: Sequence[str]) -> None:
        self.directories = {"version_dir": str(directory), "data_dir": f"{apps_directory(home)}/{app}/data"}
        variables = {path: f"${{{name}}}" for name, path in self.directories.items()}
        self._names = variables
        self._pattern = re.compile(f"({'|'.join(map(re.escape, variables))})(?![\\w.+-])")
        self._apps = f"{apps_directory(home)}/"
        inner = [name.rstrip("/") for name in shared]
        self._shared = {f"{directory}/{name}/": f"{self._apps}{app}/data/{name}/" for name in inner}

    def unit(self, unit: UnitSpec) -> UnitSpec:
        """Substitute `${version_dir}` in all strings that are expanded when a run starts."""
        fields: Mapping[str, Any] = msgspec.to_builtins(self._with_watched(unit))
        portable = {name: value if name in NEEDED_EARLY else self._substitute(value) for name, value in fields.items()}
        return msgspec.convert({**portable, "origin": self._relative_to_home(unit.origin)}, UnitSpec)

    def _with_watched(self, unit: UnitSpec) -> UnitSpec:
        replace, watch = msgspec.structs.replace, unit.watch
        triggers = (
            replace(trigger, folder=self._watched_path(trigger.folder)) if isinstance(trigger, File) else trigger
            for trigger in unit.triggers
        )
        if watch is not None:
            watch = replace(
                watch, files=tuple((self._watched_path(folder), pattern) for folder, pattern in watch.files)
            )
        return replace(unit, triggers=tuple(triggers), watch=watch)

    def _watched_path(self, directory: str) -> str:
        """Use the real path of a shared directory, so that a new release does not process its files again."""
        link = next((link for link in self._shared if directory.startswith(link)), None)
        return self._relative_to_home(directory if link is None else self._shared[link] + directory.removeprefix(link))

    def topic(self, topic: TopicSpec) -> TopicSpec:
        """Make the topic's origin relative to the home."""
        return msgspec.structs.replace(topic, origin=self._relative_to_home(topic.origin))

    def _relative_to_home(self, path: str) -> str:
        return f"{Layout.APPS}/{path.removeprefix(self._apps)}" if path.startswith(self._apps) else path

    def _substitute(self, value: Any) -> Any:
        if isinstance(value, str):
            return self._pattern.sub(lambda match: self._names[match[1]], value)
        if isinstance(value, dict):
            return {name: self._substitute(item) for name, item in value.items()}
        return [self._substitute(item) for item in value] if isinstance(value, (list, tuple)) else value
