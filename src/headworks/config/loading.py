"""Loads configuration files into a `PlatformSpec`, or reports all their errors at once.

    reading/     text → nodes with locations; merging of files and classes; variables
    schema/      nodes → models of the configuration keys
    building/    models → values of model/specs.py; checks across units; checks against this machine
    importers/   configuration files of other tools

No step stops at the first error: each reports it and continues with the valid parts. Only `Report.raise_errors` raises.

Read next: `reading/yaml_nodes.py`.
"""

import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property

import msgspec

from headworks.config.building.alert_rules import stages_of_rules, stages_of_triggers, with_topic_devices
from headworks.config.building.alerts import build_alerts
from headworks.config.building.broker import build_broker
from headworks.config.building.build import build_pools, build_unit
from headworks.config.building.calendars import build_calendars
from headworks.config.building.cluster import build_streams, with_streams
from headworks.config.building.cluster_store import build_store
from headworks.config.building.console import build_console
from headworks.config.building.console_https import with_console_relay, with_relay_url
from headworks.config.building.cross_checks import Pair, check_pools, check_units
from headworks.config.building.dashboards import build_dashboards
from headworks.config.building.data import DEFAULT_DATA_DIR, check_data, data_dir_of
from headworks.config.building.data_triggers import check_topics
from headworks.config.building.declared import Declared, NamedCalendars
from headworks.config.building.host_checks import Checks, check_host
from headworks.config.building.implied_units import ImpliedUnit, history_stages, report_tasks
from headworks.config.building.outbound import build_outbound
from headworks.config.building.policies import time_zone
from headworks.config.building.proxy import detect_stateful
from headworks.config.building.reports import build_reports
from headworks.config.building.sql_endpoint import build_sql
from headworks.config.building.stages import check_stages, with_commit_interval, with_wiring
from headworks.config.building.timetables import build_timetable
from headworks.config.building.topics import build_topics, check_partitions, check_shared_topics
from headworks.config.building.values import build_values
from headworks.config.building.volumes import DeclaredVolume, attach_volumes, build_volumes, volume_reference
from headworks.config.node_name import node_name
from headworks.config.reading.applied_from import AppliedFrom, applied_from
from headworks.config.reading.diagnostics import ConfigError, Diagnostic, Location, Report
from headworks.config.reading.layers import MAIN, Sources, merge, read_layers, with_class
from headworks.config.reading.value_parsers import size_text
from headworks.config.reading.variable_scopes import Overlay, VisibleVariables, overlay, text_of, variables_of
from headworks.config.reading.variables import SECRET_NAME, Scope, VariableError
from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode, SequenceNode
from headworks.config.recipes import service_keys
from headworks.config.recipes.binding import Binder
from headworks.config.recipes.definitions import read_definitions
from headworks.config.recipes.pins import admin_secret
from headworks.config.recipes.provisioning import Provisioning
from headworks.config.schema.platform import Application, ConfigFile, Platform
from headworks.config.schema.stages import Stage
from headworks.config.schema.units import Class, Service, Task
from headworks.config.schema.validate import ValidationContext, report_variable, validate_section, warn_of_passwords
from headworks.config.schema.yaml_snippets import as_list, command_argv
from headworks.home import Layout
from headworks.model.cluster.replication import Definition
from headworks.model.digests import config_digest
from headworks.model.history.dashboards import DashboardSpec
from headworks.model.history.reports import ReportSpec, ShiftSpec
from headworks.model.limits import DISK_LIMIT_MIN, NAME
from headworks.model.recipes import bindings
from headworks.model.specs import (
    AlertSettings,
    BrokerSpec,
    ConsoleSpec,
    HealthSettings,
    Kind,
    OutboundSettings,
    PlatformSpec,
    SqlSpec,
    TopicSpec,
    UnitSpec,
)
from headworks.native import IS_LINUX
lazy from headworks.config.building.linux_features import refuse_linux_features
lazy from headworks.config.needed_extras import platform_extras
lazy from headworks.config.recipes.backup_task import with_backup_task
lazy from headworks.config.recipes.expansion import Expansion, Use, expand_all

_UNITS: tuple[tuple[str, Kind, type[Service | Task]], ...] = (
    ("services", "service", Service),
    ("tasks", "task", Task),
    ("stages", "service", Stage),
)
_UNIT_WIDE_KEYS = ("env", "env_file")
_NOWHERE = Location("", 0)
_NOTHING = MappingNode(_NOWHERE)


@dataclass(frozen=True)
class Loaded:
    """A valid configuration: its spec, its files and the origin of each value."""

    spec: PlatformSpec
    files: tuple[str, ...]
    warnings: tuple[Diagnostic, ...] = ()
    # By app, with classes merged into the units.
    trees: dict[str, MappingNode] = field(default_factory=dict, repr=False)
    layers: tuple[str, ...] = ()  # the `files` that the user named; the rest are included
    folders: tuple[str, ...] = ()  # directories searched by `include:` patterns
    provisioning: Provisioning = field(default_factory=Provisioning, repr=False)
    list_files: tuple[str, ...] = ()  # of `hosts` and `tags`

    def leaves(self) -> Iterator[tuple[str, ScalarNode | SequenceNode]]:
        """Every value that a file sets, with its path."""
        for app, tree in self.trees.items():
            yield from _leaves(tree, () if app == MAIN else ("apps", app))


def load(
    paths: str | os.PathLike[str] | Sequence[str | os.PathLike[str]], *, checks: Checks | None = None, release: str = ""
) -> Loaded:
    """Read, merge and validate. Raises ConfigError with all errors, or NotFound if a named file is missing.

    A directory stands for its `platform.yaml`. Several files are layers, and later ones take precedence. `release` is
    that of the applied directory, when a copy of it is loaded.
    """
    named = [paths] if isinstance(paths, (str, os.PathLike)) else list(paths)
    report = Report()
    checks = checks or Checks()
    applied = applied_from(checks.home) if checks.home is not None else AppliedFrom()
    sources = read_layers(named, report, applied)
    if MAIN not in sources.apps:
        report.raise_errors()
    if checks.machine and not IS_LINUX:
        for tree in sources.apps.values():
            refuse_linux_features(tree, report)
        report.raise_errors()
    sources.release = release or applied.release_in(str(sources.root))
    return Loading(sources, report, checks).run()


def validate(
    paths: str | os.PathLike[str] | Sequence[str | os.PathLike[str]], *, checks: Checks | None = None
) -> tuple[Diagnostic, ...]:
    """Return all errors in source order; empty if the configuration is valid."""
    try:
        load(paths, checks=checks)
    except ConfigError as error:
        return error.errors
    return ()


@dataclass(frozen=True)
class LoadingApp:
    """One app with what it inherits from the platform."""

    name: str
    tree: MappingNode
    folder: str
    vars: VisibleVariables
    classes: MappingNode
    below_units: MappingNode  # file-level settings that all units inherit
    volumes: dict[str, str]  # the value of each `${volume:…}`

    @cached_property
    def inner(self) -> dict[str, str]:
        """All variables that units and classes declare."""
        sections = [
            *self.classes.entries.values(),
            *(unit for key, _, _ in _UNITS for unit in _mapping(self.tree.get(key)).entries.values()),
        ]
        tables = [_mapping(_mapping(section).get("vars")) for section in sections]
        return {name: text_of(node) for mapping in tables for name, node in mapping.entries.items()}


class Loading:
    """One pass over all apps. `deployed_app.py` subclasses it to load a single app.

    `units` collects the units that can be parsed, and `names` all that are declared.
    """

    may_move = False  # whether units can run on other nodes; those of platform.yaml depend on local files
    generates_secrets = True

    def __init__(self, sources: Sources, report: Report, checks: Checks) -> None:
        self.sources, self.report, self.checks = sources, report, checks
        self.main = sources.apps[MAIN]
        self.units: dict[str, Pair] = {}
        self.names: set[str] = set()
        self.topics: dict[str, TopicSpec] = {}
        self.volumes: list[DeclaredVolume] = []
        self.implied: list[ImpliedUnit] = []  # of the current app
        self.shared_topics: tuple[str, ...] = ()
        self.zone = "UTC"
        self.console: ConsoleSpec | None = None
        self.broker: BrokerSpec | None = None
        self.sql: SqlSpec | None = None
        self.streams = self.store = self.values = "embedded"  # set when the main file is read
        self.health = HealthSettings()
        self.alerts = AlertSettings()
        self.outbound = OutboundSettings()
        self.dashboards: tuple[DashboardSpec, ...] = ()
        self.shifts: tuple[ShiftSpec, ...] = ()
        self.reports: tuple[ReportSpec, ...] = ()
        self.disk_limit: int | None = None
        self.commit_interval_s: float | None = None
        self.apps_directory = ""
        self.pools: dict[str, int] = {}
        self.pool_names: set[str] = set()  # including invalid pools
        self.platform = text_of(self.main.get("platform"))
        self.trees: dict[str, MappingNode] = {}
        self.calendars: dict[str, NamedCalendars] = {}  # calendars and blackouts, by app
        self.constants: dict[str, str] = {}  # additional built-in variables
        self.binder = Binder({})
        self.expansions: dict[str, Expansion] = {}  # by the name of the unit with `use:`
        self.replicated: dict[str, Definition] = {}
        self.secrets: set[str] = set()  # to generate

    def run(self) -> Loaded:
        engines: dict[str, str] = {}
        for name in [MAIN, *(app for app in self.sources.apps if app != MAIN)]:
            app = self._app(name, self.sources.apps[name])
            if name == MAIN and "console" in app.tree.entries:
                app = self._app(name, with_console_relay(app.tree, self.report))
            if name == MAIN and "backup" in app.tree.entries:
                app = self._app(name, with_backup_task(app.tree, self.context(app, _NOTHING, ""), self.checks.home))
            self._declare_secrets(app)
            if name == MAIN:
                self._expand_recipes(app)
            settings, zone = self.head(app)
            if isinstance(settings, Platform):
                engines = {"streams": self.streams, "store": self.store, "values": self.values}
                self.shared_topics, self.zone = tuple(settings.shared_topics), zone
                health_directories = tuple(
                    os.path.join(app.folder, os.path.expanduser(path)) for path in settings.health.folders
                )
                self.health = settings.health.to_spec(HealthSettings, folders=health_directories)
                self.disk_limit, self.commit_interval_s = settings.disk_limit, settings.commit_interval
                if settings.apps_directory:
                    directory = os.path.join(app.folder, os.path.expanduser(settings.apps_directory))
                    self.apps_directory = os.path.normpath(directory)
            self._units_of(app, zone)
            self._add_implied_units(app, zone)
            self._check_unused(app)
        for name, (declared, spec) in self.units.items():
            updated = with_streams(declared, msgspec.structs.replace(spec, release=self.sources.release), self.streams)
            if not self.may_move:
                updated = msgspec.structs.replace(updated, node=None, needs=None, exclusive=False, lease_s=0.0)
            self.units[name] = (declared, updated)
        self._provide()
        attach_volumes(self.units, self.volumes)
        detect_stateful(self.units, self.constants.get("data_dir", ""))
        more_bytes = len(msgspec.json.encode((self.topics, self._variables())))
        check_units(self.units, self.names, more_bytes)
        check_pools(self.units.values(), self.pool_names)
        check_topics(self.units.values(), self.topics)
        check_stages(self.units.values(), self.topics)
        check_data(self.units.values(), self.constants.get("data_dir", ""))
        self.check_deployment()
        local = [pair for pair in self.units.values() if self.may_run_here(pair[1])]
        check_host(local, self.checks, self._extras(engines, [spec for _, spec in local]))
        self.report.raise_errors()
        return self._build_result(engines)

    def check_deployment(self) -> None:
        """The checks that apply only to a deployed app."""

    def _extras(self, engines: dict[str, str], units: list[UnitSpec]) -> Iterator[str]:
        """Lazy, because only the hint for a missing extra needs them."""
        platform = PlatformSpec(name=self.platform, units={unit.full_name: unit for unit in units}, engines=engines)
        yield from platform_extras(
            msgspec.structs.replace(platform, alerts=self.alerts, dashboards=self.dashboards, reports=self.reports)
        )

    def _build_result(self, engines: dict[str, str]) -> Loaded:
        root = str(self.sources.root)
        units = {name: spec for name, (_, spec) in self.units.items()}
        if self.commit_interval_s is not None:
            units |= with_commit_interval(units, self.commit_interval_s)
        units |= with_wiring(units)
        spec = PlatformSpec(
            name=self.platform, units=units, engines=engines, vars=self._variables(), root=root, topics=self.topics
        )
        spec = msgspec.structs.replace(spec, shared_topics=self.shared_topics, health=self.health, alerts=self.alerts)
        console = with_relay_url(self.console, spec.units)
        spec = msgspec.structs.replace(spec, console=console, disk_limit_bytes=self.disk_limit, zone=self.zone)
        spec = msgspec.structs.replace(spec, apps_directory=self.apps_directory, broker=self.broker, pools=self.pools)
        spec = msgspec.structs.replace(spec, outbound=self.outbound, dashboards=self.dashboards, sql=self.sql)
        spec = with_topic_devices(msgspec.structs.replace(spec, shifts=self.shifts, reports=self.reports))
        spec = msgspec.structs.replace(spec, digest=config_digest(spec))
        warnings = tuple(sorted(self.report.warnings))
        return Loaded(
            spec,
            tuple(self.sources.files),
            warnings,
            self.trees,
            tuple(self.sources.layers),
            tuple(self.sources.folders),
            Provisioning(
                {name: (item.recipe, item.pin) for name, item in self.expansions.items()},
                self.secrets,
                self.replicated,
                {client.secret for client in bindings.replica_clients(units.values())},
            ),
            list_files=tuple(sorted(self.report.list_files)),
        )

    def _variables(self) -> dict[str, str]:
        """The variables of the platform."""
        return {name: text_of(node) for name, node in _mapping(self.main.get("vars")).entries.items()}

    def _app(self, name: str, tree: MappingNode) -> LoadingApp:
        parent = MappingNode(_NOWHERE) if name == MAIN else self.main
        parts = [merge(_mapping(parent.get(key)), _mapping(tree.get(key)), key) for key in ("vars", "classes")]
        directory = self.report.directory_of(tree.location.file)
        below_units = _mapping(merge(parent.only(_UNIT_WIDE_KEYS), tree.only(_UNIT_WIDE_KEYS)))
        volumes = {
            volume: volume_reference(f"{app}/{volume}")
            for app, file in ((MAIN, parent), (name, tree))
            for volume in _mapping(file.get("volumes")).entries
        }
        return LoadingApp(
            name,
            tree,
            directory,
            variables_of(_mapping(parts[0]), self.report),
            _mapping(parts[1]),
            below_units,
            volumes,
        )

    # -- file-level settings

    def head(self, app: LoadingApp) -> tuple[ConfigFile, str]:
        """Validate everything except units and classes, which are validated individually."""
        context = self.context(app, _NOTHING, "")
        rest = MappingNode(app.tree.location, dict(app.tree.entries), app.tree.keys)
        for key in ("services", "tasks", "stages", "classes"):
            if isinstance(rest.get(key), MappingNode) or text_of(rest.get(key)) == "":
                rest.entries.pop(key, None)
        model: type[ConfigFile] = Platform if app.name == MAIN else Application
        settings, invalid = validate_section(model, rest, context)
        location = app.tree.location
        declared = Declared(app.name, "", "service", location, rest, Service.defaults(), invalid, "UTC", context)
        zone = time_zone(declared, settings.zone, "zone")
        inherited = self.calendars.get(MAIN, NamedCalendars())
        self.calendars[app.name] = build_calendars(declared, settings.calendars, settings.blackouts, inherited)
        dated = msgspec.structs.replace(declared, zone=zone, calendars=self.calendars[app.name])
        self.implied = [*history_stages(declared, settings.topics), *stages_of_rules(dated, settings.alerts.rules)]
        if isinstance(settings, Platform):
            if settings.platform is None and "platform" not in invalid:
                self.report.add(app.tree.location, "the platform has no name", "add a line such as `platform: plant-7`")
            if settings.disk_limit is not None and settings.disk_limit < DISK_LIMIT_MIN:
                hint = f"allow at least {size_text(DISK_LIMIT_MIN)}, plus space for your topics and apps"
                declared.refuse(("disk_limit",), "the disk limit is too low for the platform itself", hint)
            self.pools = build_pools(declared, settings.pools)
            self.pool_names = set(_mapping(rest.get("pools")).entries)
            self.alerts = build_alerts(declared, settings.alerts)
            self.outbound = build_outbound(declared, settings.outbound, self.checks)
            self.sql = build_sql(declared, settings.sql, self.checks)
            self.console = build_console(declared, settings.console)
            self.shifts = build_timetable(dated, ("shifts",), settings.shifts)
            self.reports = build_reports(dated, settings.reports)
            self.implied += report_tasks(declared, settings.reports, self.reports, self.shifts, self.alerts)
            self.dashboards = build_dashboards(declared, settings.dashboards, self.reports)
            self.streams = build_streams(declared, settings.engines.streams, self.checks)
            self.store = build_store(declared, settings.engines.store, self.checks)
            self.values = build_values(declared, self.binder.engine(declared, "values", settings.engines.values))
            self.broker = build_broker(declared, settings.broker, self.streams, self.checks)
            check_shared_topics(declared, settings.shared_topics)
        self.volumes += build_volumes(declared, settings.volumes)
        external = not self.streams.startswith("embedded")
        for topic in build_topics(declared, settings.topics, self.topics, self.checks.home, external=external):
            self.topics[topic.name] = topic
        if self.checks.home is not None and not external:
            check_partitions(declared, settings.topics, self.checks.home)
        return settings, zone

    def _check_unused(self, app: LoadingApp) -> None:
        """Check the classes and variables that no unit uses."""
        used = {
            text_of(_mapping(unit).get("class"))
            for key, _, _ in _UNITS
            for unit in _mapping(app.tree.get(key)).entries.values()
        }
        used |= {text_of(_mapping(class_node).get("class")) for class_node in app.classes.entries.values()}
        for name, node in _mapping(app.tree.get("classes")).entries.items():
            if isinstance(node, MappingNode):
                if name not in used:
                    merged = with_class(node, app.classes, self.report, _NOTHING)
                    validate_section(Class, merged, self.context(app, _mapping(merged.get("vars")), name, lenient=True))
            elif text_of(node):
                self.report.add(
                    node.location,
                    f"the class `{name}` is not a map of settings",
                    "write `key: value` lines under its name",
                )
        context = self.context(app, _NOTHING, "", lenient=True)
        for node in app.vars.nodes.values():
            warn_of_passwords(node, self.report)
            try:
                context.scope.resolve(text_of(node))
            except VariableError as error:
                report_variable(error, node, context)

    def context(
        self, app: LoadingApp, own: MappingNode, unit: str, *, lenient: bool = False, data_dir: str = ""
    ) -> ValidationContext:
        """Build the validation context for part of an app. `lenient` also allows the variables of units and classes."""
        visible = overlay(own, app.vars, self.report)
        constants = {
            "platform": self.platform,
            "app": app.name,
            "unit": unit,
            "root_dir": str(self.sources.root),
            "app_dir": app.folder,
            **self.constants,
        }
        texts = Overlay(visible.texts, app.inner) if lenient else visible.texts
        if data_dir or lenient:  # in a deployed app, the constant takes precedence
            texts = Overlay(texts, {"data_dir": data_dir or DEFAULT_DATA_DIR})
        return ValidationContext(
            Scope(texts, constants, self.checks.environment, visible.folders, volumes=app.volumes),
            visible.nodes,
            self.report,
        )

    # -- units

    def _units_of(self, app: LoadingApp, zone: str) -> None:
        tree = MappingNode(app.tree.location, dict(app.tree.entries), app.tree.keys)
        for key, kind, _ in _UNITS:
            declared = _mapping(app.tree.get(key))
            merged = MappingNode(declared.location, {}, declared.keys)
            for name, node in declared.entries.items():
                location = declared.keys[name]
                self._check_name(app, name, location)
                if isinstance(node, MappingNode):
                    merged.entries[name] = unit = with_class(node, app.classes, self.report, app.below_units)
                    if not text_of(unit.get("use")):
                        self._add_unit(app, key, (name, location), unit, zone)
                    elif app.name != MAIN or key == "stages":
                        message = "`use` is only for the services and tasks of platform.yaml"
                        self.report.add(unit.keys["use"], message, "declare the service there, and `bind:` it here")
                else:
                    self.report.add(location, *_not_a_map_error(kind, name, node), width=len(name))
            if merged.entries:
                tree.entries[key] = merged
        for service, expansion in self.expansions.items() if app.name == MAIN else ():
            location = _mapping(app.tree.get(expansion.units[0][0])).keys[service]
            for key, name, unit in expansion.units:
                if name != service and f"{MAIN}/{name}" in self.names:
                    self.report.add(location, f"the recipe of `{service}` needs the name `{name}`", "rename that unit")
                elif name != service:
                    self._check_name(app, name, location)
                self._add_unit(app, key, (name, location), unit, zone)
                section = _mapping(tree.get(key))
                tree.entries[key] = MappingNode(
                    location, section.entries | {name: unit}, section.keys | {name: location}
                )
        self.trees[app.name] = tree

    def _add_unit(self, app: LoadingApp, section: str, key: tuple[str, Location], unit: MappingNode, zone: str) -> None:
        name, location = key
        _, kind, model = next(entry for entry in _UNITS if entry[0] == section)
        context = self.context(app, _mapping(unit.get("vars")), name, data_dir=data_dir_of(app.name, unit))
        for stray in () if text_of(unit.get("use")) else unit.entries.keys() & {"nodes", *service_keys.KEYS}:
            hint = "did you mean `node`?" if stray == "nodes" else "remove it; it configures a service from a recipe"
            self.report.add(unit.keys[stray], f"`{stray}` requires `use`", hint, width=len(stray))
            unit = unit.only(unit.entries.keys() - {stray})
        settings, invalid = validate_section(model, unit, context)
        calendars = self.calendars[app.name]
        declared = Declared(app.name, name, kind, location, unit, settings, invalid, zone, context, calendars)
        declared, unit_bindings = self.binder.bind(declared)
        self.units.setdefault(declared.full_name, (declared, self.binder.apply(self.built(declared), unit_bindings)))
        self.implied += stages_of_triggers(declared)

    def _add_implied_units(self, app: LoadingApp, zone: str) -> None:
        for section, name, location, settings, complete, topic in self.implied:
            if topic is not None:
                self.topics.setdefault(topic.name, topic)
            if (full_name := f"{app.name}/{name}") in self.names:
                hint = "it is generated from this key; remove one of the two, or rename the other unit"
                self.report.add(location, f"duplicate unit name `{name}`", hint)
                continue
            self._check_name(app, name, location)
            unit = with_class(settings, app.classes, self.report, app.below_units)
            self._add_unit(app, section, (name, location), unit, zone)
            declared, spec = self.units[full_name]
            self.units[full_name] = declared, complete(spec)

    def _expand_recipes(self, app: LoadingApp) -> None:
        """File-level `env` and `env_file` are left out: a change to them must not restart a database."""
        units = (
            (key, name, with_class(node, app.classes, self.report, _NOTHING))
            for key in ("services", "tasks")
            for name, node in _mapping(app.tree.get(key)).entries.items()
            if isinstance(node, MappingNode)
        )
        home = None if self.may_move else self.checks.home  # an app binds the services of the applied configuration
        definitions = read_definitions(home) if home is not None else {}
        provisions = {item.unit: item.provision for item in definitions.values() if not item.removed}
        invalid: set[str] = set()
        if declarations := [(key, name, unit) for key, name, unit in units if text_of(unit.get("use"))]:
            uses = [
                Use(key, name, unit, self.context(app, _NOTHING, name))
                for key, name, unit in declarations
                if NAME.fullmatch(name)
            ]
            self.expansions = expand_all(uses, self.checks, definitions)
            provisions |= {f"{MAIN}/{name}": item.provision for name, item in self.expansions.items()}
            invalid = {use.name for use in uses} - self.expansions.keys()
        self.replicated = {name: item.definition for name, item in self.expansions.items() if item.definition}
        if provisions or invalid:
            self.binder = Binder(provisions, node_name(home) if home and (definitions or self.replicated) else "")
            self.binder.invalid = invalid

    def _provide(self) -> None:
        """Complete the units of recipes, now that all clients are known."""
        specs = {name: spec for name, (_, spec) in self.units.items()}
        for service in self.replicated:  # the nodes of the members create these units
            for name in self.expansions[service].provision.units:
                if specs.pop(name).bindings:
                    hint = "pass the address in `vars:`, and the password as `${secret:NAME}`"
                    self.units[name][0].refuse(("bind",), "a replicated service cannot use `bind`", hint, key=True)
                self.names.discard(name)
            if not self.checks.packages_only:
                del self.expansions[service]
        clients = [*bindings.local_clients(specs.values()), *bindings.replica_clients(specs.values())]
        for service, expansion in self.expansions.items():
            provision, directories = self.binder.provisions[f"{MAIN}/{service}"], expansion.program_dirs
            clients += provision.engines
            for name in specs.keys() & provision.units:
                provides = provision if name == provision.units[0] else None
                specs[name] = msgspec.structs.replace(
                    specs[name], provides=provides, program_dirs=directories, release=""
                )
                if admin_secret(service).encode() in msgspec.json.encode(specs[name]):
                    self._generate([admin_secret(service)])
        self._generate([client.secret for client in clients])
        self.units = {name: (self.units[name][0], spec) for name, spec in bindings.with_accounts(specs).items()}

    def _declare_secrets(self, app: LoadingApp) -> None:
        declared = _mapping(app.tree.get("secrets"))
        for name in declared.entries:
            if not SECRET_NAME.fullmatch(name):
                hint = "use letters, digits, `.`, `-` and `_`"
                self.report.add(declared.keys[name], f"`{name}` is not a valid secret name", hint, width=len(name))
        self._generate(list(declared.entries))

    def _generate(self, secrets: list[str]) -> None:
        if self.generates_secrets and secrets:
            self.secrets.update(secrets)
            missing = {name for name in secrets if not os.path.lexists(f"{self.checks.home}/{Layout.SECRETS}/{name}")}
            self.checks = msgspec.structs.replace(self.checks, pending_secrets=self.checks.pending_secrets | missing)

    def may_run_here(self, unit: UnitSpec) -> bool:
        """Whether this machine must have the programs, users and secrets of a unit."""
        return True

    def built(self, declared: Declared) -> UnitSpec:
        """Build the spec of a unit."""
        if declared.app == MAIN and declared.settings.test:
            hint = "move this key to the `app.yaml` of an app deployed with `hw deploy`"
            declared.warn(("test",), "`test` has no effect in platform.yaml", hint)
        return build_unit(declared)

    def _check_name(self, app: LoadingApp, name: str, location: Location) -> None:
        if not NAME.fullmatch(name):
            hint = "use up to 64 letters, digits, `-` and `_`, beginning and ending with a letter or digit"
            self.report.add(location, f"invalid unit name `{name}`", hint, width=len(name))
        if f"{app.name}/{name}" in self.names:
            message = f"duplicate unit name `{name}`"
            self.report.add(
                location, message, "rename one of the units; names must be unique within an app", width=len(name)
            )
        self.names.add(f"{app.name}/{name}")


def _not_a_map_error(kind: Kind, name: str, node: Node) -> tuple[str, str]:
    """The message and hint for a unit that is not a map. The value is usually meant as its command."""
    words = [text_of(item) for item in node.items] if isinstance(node, SequenceNode) else command_argv(text_of(node))
    if not words:
        return f"the {kind} `{name}` is empty", "add `command: [program, argument]`"
    message = f"the {kind} `{name}` must be a map with a `command` key"
    return message, f"write `{name}: {{command: {as_list(words)}}}`"


def _mapping(node: Node | None) -> MappingNode:
    """Return the node if it is a map, otherwise an empty map. Schema validation reports the wrong type."""
    return node if isinstance(node, MappingNode) else MappingNode(_NOWHERE)


def _leaves(node: Node, path: tuple[str, ...]) -> Iterator[tuple[str, ScalarNode | SequenceNode]]:
    if isinstance(node, MappingNode):
        for key, child in node.entries.items():
            yield from _leaves(child, (*path, key))
    else:
        yield ".".join(path), node
