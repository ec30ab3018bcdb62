"""Prepares a release: copies, validates, builds and tests an app's source, in that order.

The platform is not changed, and any failure removes the release directory. The caller registers the release once it is
complete.

Called by `cli/commands/deploy.py` and `cli/commands/app_tests.py`.
Read next: `build_account.py`, `host/releases/folders.py`.
"""

import hashlib
import os
import shlex
import shutil
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

import msgspec
from msgspec import structs

from headworks.config.building.build_env import expand_build_env, offline_build_env
from headworks.config.building.host_checks import Checks
from headworks.config.deployed_app import APP_FILES, LoadedApp, PlatformContext, app_name, load_app, with_content
from headworks.config.needed_extras import unit_extras
from headworks.config.node_name import node_name
from headworks.config.outbound import outbound_variables
from headworks.config.reading.diagnostics import ConfigError, Diagnostic
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.run_environment import release_bin_path, search_path
from headworks.config.secret_files import SecretFiles
from headworks.config.secrets import referenced_secrets
from headworks.core.releases.upgrade_waves import needs
from headworks.errors import Corrupt, Error, NotFound, Refused
from headworks.foundation.durations import span
from headworks.foundation.files import sync_file_system
from headworks.host.accounts import login_name
from headworks.host.containers.images import ImageStore
from headworks.host.containers.pins import Pins, images_of, read_pins, with_pins, write_pins
from headworks.host.releases import shared_paths
from headworks.host.releases.build_commands import BuildContext, BuildLog, run_command
from headworks.host.releases.build_records import BuildNotes, copy_release, read_notes, record_build, write_notes
from headworks.host.releases.completeness import check_complete
from headworks.host.releases.defects import find_defect, find_truncated, stale_reason
from headworks.host.releases.folders import AppFolder, ReleaseFolder, remove_interrupted
from headworks.host.releases.shared_sources import SourceNote, is_kept, keep_source, pins_file
from headworks.host.releases.sources import Manifest, copy_source, digest_of
from headworks.model.home_format import FORMAT
from headworks.model.limits import RELEASE
from headworks.model.releases.releases import Release
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.operations.extra_packages import install_extras
from headworks.operations.images import pull_images
from headworks.operations.listener import Listener
from headworks.operations.proxy_setup import ensure_nginx, uses_proxy
from headworks.operations.releases.build_account import BuildAccount, build_environment, check_owner, network_settings
from headworks.operations.releases.installations import with_variables
from headworks.operations.releases.node_settings import (
    awaited_secrets,
    check_labels,
    unknown_node_warnings,
    with_blocked_units,
    with_row_digests,
)
from headworks.operations.releases.source_choices import continued, shared_secrets, skipped_files

LABEL_DIGITS = 10  # of the digest, used to label an unnamed release
Known = Callable[[str], Mapping[str, str]]  # an app's registered releases: name → digest


@dataclass(frozen=True)
class Source:
    """The input of a deployment. `label` is the default release name; `origin` is shown in the history."""

    path: Path
    shown: str
    label: str = ""
    origin: str = "folder"
    app: str = ""  # the expected app, if any
    deadline: float | None = None  # of the builds, on the monotonic clock
    again: bool = False  # build even if an identical release exists
    release: str = ""  # the required name, already in use on other nodes
    is_release: bool = False  # `path` is the built directory of `release`
    digest: str = ""  # the expected digest, if any
    signature: bytes = b""  # of the archive at `path`, for other nodes
    gitlinks: tuple[str, ...] = ()  # the submodules of a pushed commit
    environment: Mapping[str, str] = field(default_factory=dict)  # additional variables for the build
    images: Pins = field(default_factory=dict)  # as resolved by the deploying node
    installs: bool = False  # `app` may be a new installation of an app with another name
    variables: Mapping[str, str | None] = field(default_factory=dict)  # changes to those of the installation
    format: int = FORMAT  # see `SourceNote`


@dataclass(frozen=True)
class CompleteRelease:
    """A release that is ready to be registered. `shared` lists the paths in its `shared:`.

    `folder` stays locked until registration. It is None if an existing release has the same content.
    """

    release: Release
    shared: tuple[str, ...]
    folder: ReleaseFolder | None = field(default=None, compare=False)


@dataclass(frozen=True)
class Tested:
    """The result of a successful test run: the number of `commands` in total, and per unit in `units`."""

    app: str
    release: str
    commands: int
    units: Mapping[str, int]


def prepare(source: Source, context: PlatformContext, known: Known, listener: Listener) -> CompleteRelease:
    """Prepare a release from this source. On failure, only its log remains."""
    home = Path(context.home)
    check_owner(home)
    folder = ReleaseFolder.create(home)
    try:
        remove_interrupted(home)
        prepared = _Preparation(source, context, folder, listener).run(known)
    except BaseException:
        folder.discard()
        raise
    if prepared.folder is None:
        folder.discard()
    return prepared


def run_tests(source: Source, context: PlatformContext, listener: Listener, only: Sequence[str] = ()) -> Tested:
    """Build and test a source like `prepare`, in a temporary directory. `only` restricts the tests to these units."""
    home = Path(context.home)
    check_owner(home)
    folder = ReleaseFolder.create(home)
    try:
        remove_interrupted(home)
        return _Preparation(source, context, folder, listener).run_tests(only)
    finally:
        folder.discard()


class _Preparation:
    """The steps that turn one source into a release."""

    def __init__(self, source: Source, context: PlatformContext, folder: ReleaseFolder, listener: Listener) -> None:
        self.source, self.around, self.folder, self.listener = source, context, folder, listener
        self.shared_directories: set[str] = set()
        self._awaited_secrets = frozenset[str]()

    def copy(self) -> tuple[AppFolder, str, Manifest, LoadedApp]:
        """Copy and validate the source. Returns its app, label, manifest and settings."""
        home = Path(self.around.home)
        manifest: Manifest = {}
        if self.source.is_release:
            copy_release(AppFolder(home, self.source.app), self.source.release, self.folder.path)
        else:
            skipped = skipped_files(self.source.path, home)
            manifest = copy_source(self.source.path, self.folder.path, without=[home.resolve(), *skipped])
        declared = app_name(self.folder.path, self.source.shown)
        app = AppFolder(home, self._install(declared))
        if self.around.has_nodes:
            self._pull_secrets(app.name)
        secrets_home = None if self.around.is_offline else self.around.home
        checks = Checks(environment=dict(os.environ), home=secrets_home, pending_secrets=self._awaited_secrets)
        loaded = self.load(self.folder.path, checks)
        check_labels(loaded, self.around)
        roots = (self.folder.path, self.source.path)  # Git usually ignores a shared directory, so the copy lacks it
        self.shared_directories = {name for name in loaded.settings.shared for root in roots if (root / name).is_dir()}
        manifest = _remove_shared(manifest, self.folder.path, loaded.settings.shared)
        for warning in (
            *shared_secrets(app.name, loaded, self.around.platform.units),
            *(() if self.source.release else unknown_node_warnings(loaded.spec, self.around.home)),
        ):
            self.listener.step(warning, "yellow")
        if self.source.digest not in ("", digest_of(manifest)):
            problem = "the received files do not match the digest of the release"
            raise Corrupt(f"cannot use {self.source.shown}: {problem}", hint="deploy it again")
        if not self.source.release:
            check_complete(self.folder.path, manifest, self.source.gitlinks, self.source.shown)
        named = self.source.label.removeprefix(f"{declared}-")  # archives are named like `shop-1.4.tar.gz`
        label = self.source.release or loaded.settings.release or named or digest_of(manifest)[:LABEL_DIGITS]
        if not RELEASE.fullmatch(label):
            hint = f"set a name in {APP_FILES[0]}, such as `release: 1.4`"
            raise Refused(f"cannot deploy {self.source.shown}: invalid release name `{label}`", hint=hint)
        return app, label, manifest, loaded

    def _install(self, declared: str) -> str:
        """Choose the installation, and return its name."""
        app = self.source.app or declared
        existing = self.around.installation or self.around.find_installation(app)
        installation = continued(existing, app, declared, may_create=self.source.installs)
        installation = with_variables(installation, self.source.variables)
        self.around = replace(self.around, installation=None if installation.is_plain else installation)
        return app

    def _pull_secrets(self, app: str) -> None:
        """Fetch the secrets of the build, and of the units that may run on this node."""
        loaded = self.load(self.folder.path, Checks(environment=dict(os.environ)))
        units = filter(self.around.may_run_here, loaded.spec.units.values())
        self.around.pull_secrets(app, loaded.build_secrets.union(*map(referenced_secrets, units)), loaded.secrets)
        self._awaited_secrets = awaited_secrets(loaded, self.around)

    def run_tests(self, only: Sequence[str]) -> Tested:
        """Build and test without touching the app's directory, logs or data."""
        app, label, _, loaded = self.copy()
        tests = _chosen_tests(app.name, loaded, only)
        account = BuildAccount.of(filter(self.around.may_run_here, loaded.spec.units.values()))
        account.take(self.folder.path)
        for secret in loaded.secrets & loaded.build_secrets:
            SecretFiles(self.around.home).generate(secret)
        commands = self._commands(app, label, account, None, loaded=loaded)
        commands.run("build", loaded.settings.build)
        try:
            self.load(self.folder.path, self._checks(self.folder.path))
        except ConfigError as error:  # a deployment would have created the data directory
            if others := [
                diagnostic
                for diagnostic in error.errors
                if diagnostic.message != f"directory {app.data} does not exist"
            ]:
                raise ConfigError(others) from None
        app_tests = () if only else loaded.settings.test
        commands.run("test", app_tests)
        commands.test_units(tests)
        units = {name: len(unit_tests) for name, unit_tests in tests.items()}
        return Tested(app.name, label, len(app_tests) + sum(units.values()), units)

    def run(self, known: Known) -> CompleteRelease:
        """Run all steps in order."""
        app, label, manifest, loaded = self.copy()
        for secret in loaded.secrets:
            SecretFiles(self.around.home).generate(secret)
        if uses_proxy(filter(self.around.may_run_here, loaded.spec.units.values())):
            ensure_nginx(Path(self.around.home), self.listener.step)
        needed_extras = unit_extras(filter(self.around.may_run_here, loaded.spec.units.values()))
        install_extras(self.listener.step, Path(self.around.home), needed_extras)
        self._pull_images(loaded.spec)
        name = "" if self.source.again else _same_release(app, label, digest_of(manifest), known(app.name))
        if name and not self._has_same_images(app, name):
            name = ""
        if name and not self.source.release and (reason := self._unusable(app, name, manifest, loaded)):
            self.listener.step(f"building a new release instead of {app.name} {name} because {reason}", "yellow")
            self.source = replace(self.source, again=True)
        elif name:
            if self.source.signature or not is_kept(app, name):
                self.keep_source(app, name, loaded)
            loaded = self.load(app.versions / name, self._checks(app.versions / name))
            return self._release(app, name, manifest, loaded)
        app.create()
        name = self.folder.move_to(app, label, partial(known, app.name))
        if self.source.release not in ("", name):
            problem = f"a different release {label} of {app.name} already exists on this node"
            raise Refused(f"cannot use {self.source.shown}: {problem}", hint="give the new release another name")
        write_pins(pins_file(app, name), self.source.images)
        self.keep_source(app, name, loaded)
        loaded = self.build(app, name, loaded)
        if loaded.settings.build:
            record_success(app, name, manifest, os.environ, loaded)
        return replace(self._release(app, name, manifest, loaded), folder=self.folder)

    def _pull_images(self, spec: PlatformSpec) -> None:
        """Resolve the tags once for all nodes, and pull the images that this node may need."""
        store, given = ImageStore(self.around.home, outbound_variables), self.source.images
        pins = {image: given.get(image) or store.resolve(image) for image in images_of(spec.units.values())}
        self.source = replace(self.source, images=pins)
        local = filter(self.around.may_run_here, with_pins(spec, pins).units.values())
        pull_images(self.around.home, local, self.listener.step)

    def _has_same_images(self, app: AppFolder, name: str) -> bool:
        """A moved tag turns the same files into a new release, which has the same name on all nodes."""
        pins = self.source.images
        return not pins or (self.source.release in ("", name) and read_pins(pins_file(app, name)) == pins)

    def _unusable(self, app: AppFolder, name: str, manifest: Manifest, loaded: LoadedApp) -> str:
        """Why an existing release of the same source cannot be reused; empty if it can."""
        if defect := find_defect(app, name):
            return defect.reason
        if read_notes(app, name).inputs not in ("", loaded.build_inputs) or (
            self.source.variables and loaded.settings.build and not read_notes(app, name).inputs
        ):
            return "the variables of its build may have changed"
        truncated = find_truncated(app.versions / name, self.folder.path, manifest)
        return truncated and f"{truncated} is truncated"

    def keep_source(self, app: AppFolder, name: str, loaded: LoadedApp) -> None:
        """Keep the source for other nodes that may run a part of the app."""
        if self.around.has_nodes and any(unit.node is not None for unit in loaded.spec.units.values()):
            note = SourceNote(
                _platform_for_peers(self.around.platform, loaded.spec, node_name(self.around.home)),
                self.source.again,
                self.source.signature,
                self.source.images,
                self.source.format,
            )
            keep_source(app, name, self.source.path if note.signature else self.folder.path, note)

    def build(self, app: AppFolder, name: str, loaded: LoadedApp, *, is_tested: bool = True) -> LoadedApp:
        """Build and test in the final directory. Programs are checked after the build, which may create them."""
        path, settings = self.folder.path, loaded.settings
        account = BuildAccount.of(filter(self.around.may_run_here, loaded.spec.units.values()))
        (path / shared_paths.RECORD).unlink(missing_ok=True)  # the output of a build is not shared data
        account.take(path, app.data)
        commands = self._commands(app, name, account, app.log_of(name), loaded=loaded)
        commands.run("build", settings.build)
        if is_tested:
            loaded = self.load(path, self._checks(path))
            commands.run("test", settings.test)
            commands.test_units(loaded.tests)
        _link_shared(path, app.data, settings.shared, self.shared_directories, account)
        for directory in {directory.stat().st_dev: directory for directory in (path, app.data)}.values():
            sync_file_system(directory)  # covers the files that the build commands wrote
        return loaded

    def _commands(
        self, app: AppFolder, name: str, account: BuildAccount, log: Path | None, *, loaded: LoadedApp
    ) -> _Commands:
        path, identity = self.folder.path, {"HEADWORKS_APP": app.name, "HEADWORKS_VERSION": name}
        build_env = loaded.settings.build_env
        if self.around.is_offline:
            declared, secrets = offline_build_env(self.around.home, build_env, os.environ)
        else:
            declared, secrets = expand_build_env(self.around.home, build_env)
        env = build_environment(
            Path(self.around.home), path, account, {**self.source.environment, **declared, **identity}
        )
        context = BuildContext(path, env, self.folder.lock, account.user, self.source.deadline, tuple(secrets))
        return _Commands(f"{app.name} {name}", context, log, self.listener)

    def _checks(self, path: Path) -> Checks:
        """Everything that validation can check on this machine, with the PATH of the release's units."""
        if self.around.is_offline:
            return Checks(environment=dict(os.environ))
        checks = structs.replace(Checks.here(self.around.home), pending_secrets=self._awaited_secrets)
        return structs.replace(checks, interpreter_dir=search_path(release_bin_path(str(path)), checks.interpreter_dir))

    def load(self, path: Path, checks: Checks) -> LoadedApp:
        """Load `app.yaml`."""
        return load_shown(path, self.source.shown, self.around, checks)

    def _release(self, app: AppFolder, name: str, manifest: Manifest, loaded: LoadedApp) -> CompleteRelease:
        """Assemble the release record."""
        content = partial(_content, manifest, loaded)
        if self.source.again:  # the build output is new, so all units restart
            spec = with_content(loaded.spec, name, lambda files: f"{content(files)} {name}")
        else:
            spec = with_content(loaded.spec, name, content)
        spec = with_blocked_units(with_row_digests(spec, self.around.home), self._awaited_secrets)
        spec, keep = with_pins(spec, self.source.images), loaded.settings.keep
        release = Release(
            app.name, name, digest_of(manifest), spec, source=self.source.origin, by=login_name(), keep=keep
        )
        release = structs.replace(release, installation=self.around.installation or msgspec.UNSET)
        return CompleteRelease(release, tuple(loaded.settings.shared))


def load_shown(path: Path, shown: str, context: PlatformContext, checks: Checks) -> LoadedApp:
    """Load a directory's `app.yaml`. Diagnostics refer to the user's source path, `shown`."""
    shown = shown.rstrip("/")
    try:
        loaded = load_app(path, context, checks)
    except ConfigError as error:
        raise ConfigError([_with_source_paths(diagnostic, f"{path}", shown) for diagnostic in error.errors]) from None
    warnings = tuple(_with_source_paths(diagnostic, f"{path}", shown) for diagnostic in loaded.warnings)
    return replace(loaded, warnings=warnings)


def build_in_place(source: Source, folder: ReleaseFolder, context: PlatformContext, listener: Listener) -> LoadedApp:
    """Build a release whose source is already in its final directory. Tests and host checks are not repeated."""
    preparation = _Preparation(source, context, folder, listener)
    loaded = preparation.load(folder.path, Checks(environment=dict(os.environ)))
    context.pull_secrets(source.app, loaded.build_secrets, set())
    return preparation.build(AppFolder(Path(context.home), source.app), source.release, loaded, is_tested=False)


def record_success(
    app: AppFolder, name: str, source: Collection[str], environment: Mapping[str, str], loaded: LoadedApp
) -> None:
    """Record a successful build, with the inputs that a rebuild needs."""
    record_build(app, name, source, time.time())
    notes = BuildNotes(network_settings(environment), stale_reason(app, name), secrets=sorted(loaded.build_secrets))
    write_notes(app, name, structs.replace(notes, inputs=loaded.build_inputs))


def _chosen_tests(app: str, loaded: LoadedApp, only: Sequence[str]) -> Mapping[str, Sequence[Sequence[str]]]:
    """The tests of the units in `only`, or of all units if it is empty."""
    for name in only:
        if name not in loaded.tests:
            hint = did_you_mean(name, loaded.tests, "units")
            raise NotFound(f"cannot test {app}/{name}: no such unit", hint=hint)
        if not loaded.tests[name]:
            raise Refused(f"cannot test {app}/{name}: it has no tests", hint="add `test: [[COMMAND, …]]` to the unit")
    return {name: loaded.tests[name] for name in only} if only else loaded.tests


class _Commands:
    """Runs the commands of an app, and keeps their output if there is a `log`."""

    def __init__(self, release: str, context: BuildContext, log: Path | None, listener: Listener) -> None:
        self._release, self._context, self._log, self._listener = release, context, log, listener
        if log is not None:
            log.unlink(missing_ok=True)

    def test_units(self, tests: Mapping[str, Sequence[Sequence[str]]]) -> None:
        """Run every unit's tests, even after a failure. Raises Error listing the units that failed."""
        failed: dict[str, Error] = {}
        for unit, commands in tests.items():
            try:
                self.run("test", commands, unit)
            except Error as error:
                if "exit_code" in error.detail:  # the deadline has passed
                    raise
                failed[unit] = error
                self._listener.step(f"{self._release}: {unit} failed its tests")
        if failed:
            first, *others = failed.values()
            message = first.message + (f"; tests also failed for {', '.join(list(failed)[1:])}" if others else "")
            raise Error(message, hint=first.hint, code=first.code, units=list(failed))

    def run(self, key: str, commands: Sequence[Sequence[str]], unit: str = "") -> None:
        """Run `build:` or `test:`, of the app or of a unit. Raises Error with the command that failed."""
        if not commands:
            return
        started_at = time.monotonic()
        log = BuildLog(self._log) if self._log is not None else None
        try:
            for command in commands:
                self._run(key, command, log, unit)
        finally:
            if log is not None:
                log.close()
        done = "built" if key == "build" else "tested"
        self._listener.step(f"{self._release}{unit and ': '}{unit} {done} in {span(time.monotonic() - started_at)}")

    def _run(self, key: str, command: Sequence[str], log: BuildLog | None, unit: str) -> None:
        def show(line: str) -> None:
            if log is not None:
                log.write(line)
            self._listener.output(line)

        show(f"$ {shlex.join(command)}")
        context = self._context
        if unit:
            context = msgspec.structs.replace(context, env={**context.env, "HEADWORKS_UNIT": unit})
        try:
            run_command(command, context, show)
        except Error as error:
            problem = f"cannot {key} {unit}{unit and ' of '}{self._release}: `{shlex.join(command)}`: {error.message}"
            hint = f"{error.hint}\n" if error.hint else ""
            hint += f"see {self._log} for the output; " if self._log is not None else ""
            hint += "running units are not affected"
            raise Error(problem, hint=hint, code=f"{key}_failed", **error.detail) from None


def _with_source_paths(diagnostic: Diagnostic, directory: str, source: str) -> Diagnostic:
    """Rewrite a diagnostic's release paths as source paths."""
    texts = {name: getattr(diagnostic, name).replace(directory, source) for name in ("file", "message", "hint")}
    return msgspec.structs.replace(diagnostic, **texts)


def _remove_shared(manifest: Manifest, directory: Path, shared: Sequence[str]) -> Manifest:
    """Remove the shared paths from the directory and the manifest. They belong to the app's data."""
    for path in (directory / name.rstrip("/") for name in shared):
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)
    removed = [name.rstrip("/") for name in shared]
    return {
        path: content
        for path, content in manifest.items()
        if not any(path == name or path.startswith(f"{name}/") for name in removed)
    }


def _content(manifest: Manifest, loaded: LoadedApp, files: Sequence[str]) -> str:
    """A digest of the part of a release that a unit uses.

    Without `files`, it covers the build commands and all files except the app's configuration and per-node lists,
    which are compared as settings. `shared:` is always included, because it changes where a unit writes.
    """
    if files:
        content = digest_of(manifest, files)
    else:
        all_files = digest_of(manifest, but=(*loaded.files, *loaded.node_list_files))
        content = hashlib.sha256(f"{all_files} {loaded.settings.build}".encode()).hexdigest()
        if loaded.settings.build_env:
            content = hashlib.sha256(f"{content} {sorted(loaded.settings.build_env.items())}".encode()).hexdigest()
    if loaded.settings.shared:
        content = hashlib.sha256(f"{content} {sorted(loaded.settings.shared)}".encode()).hexdigest()
    return content[:32]


def _same_release(app: AppFolder, label: str, digest: str, known: Mapping[str, str]) -> str:
    """The newest release with this label and digest whose directory still exists, or an empty string."""
    matches = [
        name
        for name, known_digest in known.items()
        if known_digest == digest and name.partition("+")[0] == label.partition("+")[0]
    ]
    return next((name for name in reversed(matches) if (app.versions / name).is_dir()), "")


def _platform_for_peers(platform: PlatformSpec, app: PlatformSpec, node: str) -> PlatformSpec:
    """The subset of the platform that other nodes need to load this app identically."""
    needed = {name for unit in app.units.values() for name in needs(unit)} - app.units.keys()
    units = {name: unit for name, unit in platform.units.items() if name in needed}
    stubs = {name: UnitSpec(unit.app, unit.name, unit.kind, (), "") for name, unit in units.items()}
    for name in {binding.client.service for unit in app.units.values() for binding in unit.bindings}:
        service = platform.units[name]
        assert service.provides is not None
        provides = structs.replace(service.provides, node=service.provides.node or node, clients=(), granted=())
        stubs[name] = UnitSpec(service.app, service.name, service.kind, (), "", provides=provides)
    pools = {unit.pool: platform.pools[unit.pool] for unit in app.units.values() if unit.pool in platform.pools}
    return PlatformSpec(
        platform.name, stubs, platform.engines, platform.vars, platform.root, topics=platform.topics, pools=pools
    )


def _link_shared(
    directory: Path, data: Path, shared: Sequence[str], directories: set[str], account: BuildAccount
) -> None:
    """Link the shared paths after the tests, so that these cannot change the data. `directories` were in the source."""
    for name in shared:
        link, target = directory / name.rstrip("/"), data / name.rstrip("/")
        is_directory = name.endswith("/") or ((name in directories or link.is_dir()) and not os.path.lexists(target))
        account.create(target if is_directory else target.parent, data)
        if link.is_dir() and not link.is_symlink():
            shutil.rmtree(link)
        else:
            link.unlink(missing_ok=True)
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(os.path.relpath(target, link.parent))
    shared_paths.record_links(directory, shared)
