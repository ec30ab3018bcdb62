"""Expands `use:` into unit declarations, which are then validated like those in platform.yaml.

Recipe parameters are ordinary unit variables, so there is no template language. Nodes keep their locations, and an
error points at the recipe or at the user's override, whichever caused it.
"""

import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Annotated, Any, NamedTuple

from msgspec.structs import replace
from pydantic import Field

from headworks.config.building.data import declares_data
from headworks.config.building.host_checks import Checks, closed_to, user_exists
from headworks.config.reading.diagnostics import Location
from headworks.config.reading.layers import MAIN, UNIT, merge
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.reading.variable_scopes import text_of
from headworks.config.reading.variables import Scope, VariableError
from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode, SequenceNode, core_value, read
from headworks.config.recipes import replication, service_keys
from headworks.config.recipes.extensions import choose_extensions
from headworks.config.recipes.pins import PORT_MAX, Pin, PinnedPrograms, admin_secret, free_port, read_pins
from headworks.config.recipes.programs import (
    Programs,
    check_external,
    check_extra,
    resolve_programs,
    untested_version,
    upgrade_programs,
)
from headworks.config.recipes.recipe import RECIPE_FILE, Recipe, find_recipe, is_shipped
from headworks.config.recipes.replication import Replication
from headworks.config.recipes.versions import major
from headworks.config.schema.field_types import Boolean, Command, Constant, Integer, Text
from headworks.config.schema.section import Section
from headworks.config.schema.validate import ValidationContext, report_variable, validate_section
from headworks.errors import Error, NotFound, Refused
from headworks.home import Layout
from headworks.model.cluster.replication import Definition, ReplicaMember
from headworks.model.recipes.bindings import ACCOUNTS
from headworks.model.recipes.provisions import PLACEHOLDERS, REPLICATED, Provision

FALLBACK_USER = "nobody"
_HOOKS = {
    "accounts": "Creates and revokes the accounts of",
    "join": "Adds this member to",
    "leave": "Removes former members from",
}
_INHERITED = (
    "env",
    "env_file",
    "user",
    "group",
    "directory",
    "vars",
    "uses_topics",
)  # by companions, from the main unit


class RecipeFile(Section):
    """The keys of recipe.yaml, documented in docs/contributors/recipes.md. Units are validated after expansion."""

    description: Text = ""
    programs: Programs = Programs.defaults()
    users: list[Constant] = Field(default=[])
    vars: dict[str, Text] = Field(default={})
    ports: dict[str, Annotated[Integer, Field(ge=1, le=PORT_MAX)]] = Field(default={})
    publish: list[Constant] | None = None
    service: dict[str, Any] | None = None
    task: dict[str, Any] | None = None
    services: dict[str, dict[str, Any]] = Field(default={})
    tasks: dict[str, dict[str, Any]] = Field(default={})
    accounts: Command | None = None
    databases: Command | None = None
    read_only: Boolean = False
    binding: dict[str, Text] = Field(default={})
    replication: Replication | None = None
    address: Text = ""
    when: dict[str, dict[str, Any]] = Field(default={})


class _Parsed(NamedTuple):
    recipe: Recipe
    tree: MappingNode
    settings: RecipeFile


@dataclass(frozen=True)
class Use:
    """A declaration with `use:`, on top of its class. `section` is `services` or `tasks`."""

    section: str
    name: str
    node: MappingNode
    context: ValidationContext
    version: str = ""

    @property
    def location(self) -> Location:
        return self.node.entries["use"].location

    @property
    def overrides(self) -> dict[str, Node]:
        """The variables that the user sets."""
        return _child(self.node, "vars").entries

    def constant(self, variable: str) -> object:
        """The typed value of one of these variables. Raises VariableError."""
        return core_value(self.context.scope.constant(text_of(self.overrides[variable])))


@dataclass(frozen=True)
class Expansion:
    """The result for one `use:`. `units` holds the section, name and declaration of each unit."""

    recipe: Recipe
    pin: Pin
    provision: Provision
    units: list[tuple[str, str, MappingNode]]
    definition: Definition | None = None  # with `nodes:`; the units are then only validated

    @property
    def program_dirs(self) -> tuple[str, ...]:
        """The front of PATH: the recipe's `bin`, if it has one, and the pinned programs."""
        has_bin = any(name.startswith("bin/") for name in self.recipe.files)
        return (*([f"{_recipe_dir(self.pin)}/bin"] if has_bin else []), *self.pin.programs.directories)


def expand_all(uses: list[Use], checks: Checks, definitions: Mapping[str, Definition]) -> dict[str, Expansion]:
    """Expand each declaration, or report why it cannot be expanded."""
    pins = read_pins(checks.home) if checks.home is not None else {}
    reserved = {port for pin in pins.values() for port in pin.ports.values()}
    reserved.update(*(definition.ports for definition in definitions.values()))
    for use in (use for use in uses if "nodes" not in use.node.entries):  # explicit ports take precedence
        with suppress(VariableError):
            reserved |= {value for value in map(use.constant, use.overrides) if isinstance(value, int)}
    expansions, owners = {}, dict[int, str]()
    for use in uses:
        try:
            use = _validate_use(use)  # noqa: PLW2901
            if checks.replica is not None:
                expansion = _expand_member(use, pins.get(use.name), checks, *checks.replica)
            elif "nodes" in use.node.entries:
                expansion = _define(use, definitions.get(use.name), reserved, checks)
            elif use.name in definitions and not definitions[use.name].removed:
                raise Refused(f"`{use.name}` is a replicated service", hint="add `nodes:`, or choose another name")
            else:
                expansion = _expand(use, pins.get(use.name), reserved, checks)
            if expansion is None:
                continue
            expansions[use.name] = expansion
            for port in expansion.provision.ports.values():
                if port in owners:
                    raise Refused(f"port {port} is already used by `{owners[port]}`", hint="set another in `vars:`")
                owners[port] = use.name
        except VariableError as error:
            report_variable(error, use.node.entries["use"], use.context)
        except Error as error:
            use.context.report.add(use.location, error.message, error.hint, width=len(text_of(use.node.get("use"))))
    return expansions


def _validate_use(use: Use) -> Use:
    if text_of(use.node.get("instances")):
        raise Refused("a unit with `use:` has one instance", hint="declare several units with the same recipe")
    if not isinstance(use.node.entries.get("vars", use.node), MappingNode):
        raise Refused("`vars` must be a mapping", hint="for example `vars: {port: 5433}`")
    node, scope = use.node, use.context.scope
    version = service_keys.declared_version(node, scope)
    return Use(use.section, use.name, service_keys.as_variables(node, scope), use.context, version)


def _expand(use: Use, pinned: Pin | None, reserved: set[int], checks: Checks) -> Expansion | None:
    pin = _initial_pin(use, pinned, checks)
    recipe = find_recipe(pin, use.context.report.directory_of(use.location.file), checks.home)
    if (parsed := _parse(use, recipe)) is None:
        return None
    ports = _ports(use, parsed.settings, pin, reserved, checks)
    pin = replace(pin, ports=pin.ports | ports, programs=_programs(use, parsed.settings, pin.programs, checks))
    _warn_if_untested(use, parsed.settings.programs, pin.programs, checks)
    definition = replication.standalone(use.name, ports)
    return _build(use, parsed, pin, checks, (definition, definition.members[0]))


def _define(use: Use, old: Definition | None, reserved: set[int], checks: Checks) -> Expansion | None:
    """Derive the definition of a replicated service. This machine need not be able to run a member."""
    scope = use.context.scope
    name, nodes = scope.constant(text_of(use.node.get("use"))), replication.node_names(use.node.get("nodes"), scope)
    if old is None or old.removed:
        old = replication.new_definition(use.name, old.revision if old else 0)
    if old.members and old.recipe != name and is_shipped(name) and is_shipped(old.recipe):
        raise Refused(f"`{use.name}` has data from the recipe `{old.recipe}`", hint="choose another name")
    is_upgrade = use.name in checks.upgrades
    is_stored = not is_upgrade if is_shipped(name) else is_upgrade or checks.renewed_nodes  # `hw service` has no files
    if old.recipe == name and is_stored:
        recipe = Recipe(Path(name), old.files)
    else:
        recipe = find_recipe(Pin(name), use.context.report.directory_of(use.location.file), None)
    if (parsed := _parse(use, recipe, replicated=True)) is None:
        return None
    settings, remote_checks = parsed.settings, replace(checks, machine=False, root=False)
    if settings.replication is None or use.section != "services":
        raise Refused(f"the recipe `{name}` does not support `nodes`", hint="it needs a `replication:` section")
    if old.members and list(old.members[0].ports) != list(settings.ports):
        raise Refused("the `ports` of a replicated recipe cannot change", hint="declare a new service")
    first_ports = _ports(use, settings, Pin(name, ports=settings.ports), set(), remote_checks)

    def allocate() -> dict[str, int]:
        ports = {}
        for variable, first in first_ports.items():
            ports[variable] = free_port(first, reserved, probe=checks.machine)
            reserved.add(ports[variable])
        return ports

    programs = PinnedPrograms(version=old.version)
    if settings.replication.converts and not old.members and (origin := replication.origin(use.name, name, checks)):
        nodes.sort(key=lambda node: node != origin[0])
        if nodes[0] != origin[0]:
            raise Refused(f"`{use.name}` has data on {origin[0]}", hint="add that node to `nodes`")
        old, programs = replace(old, converts=True), origin[1]
    definition = replication.with_nodes(old, nodes, checks, allocate)
    definition = _with_route(use, definition, settings.replication, reserved, checks)
    if settings.replication.store:
        definition = replication.with_store(definition, checks)
    check_extra(settings.programs, checks)
    if not old.members or use.name in checks.upgrades:
        with suppress(*(() if old.members else (NotFound,))):
            programs = _programs(use, settings, programs, checks)
            _warn_if_untested(use, settings.programs, programs, checks)
    pin = Pin(name, programs=programs, member=definition.member_key(definition.members[0]))
    expansion = _build(use, parsed, pin, remote_checks, (definition, definition.members[0]))
    declaration = use.node.only(tuple(use.node.entries.keys() - {"nodes", "class"}))
    own_variables = _child(expansion.units[0][2], "vars").entries
    definition = replace(
        definition,
        files=recipe.files,
        settings=replication.portable_yaml(declaration, scope, own_variables),
        provision=replace(expansion.provision, ports={}, synced=(), leader=(), version_command=()),
        quorum=settings.replication.quorum,
    )
    return Expansion(recipe, pin, definition.provision, expansion.units, definition)


def _with_route(
    use: Use, definition: Definition, settings: Replication, reserved: set[int], checks: Checks
) -> Definition:
    """A leader port follows the ports of the members, unless `vars:` sets another start."""

    def allocate(variable: str) -> int:
        first = _port_override(use, variable) or definition.members[0].ports[settings.leader_ports[variable]]
        port = free_port(first, reserved, probe=checks.machine)
        reserved.add(port)
        return port

    return replication.with_route(definition, settings, allocate)


def _expand_member(
    use: Use, pinned: Pin | None, checks: Checks, definition: Definition, member: ReplicaMember
) -> Expansion | None:
    if (parsed := _parse(use, Recipe(Path(definition.recipe), definition.files), replicated=True)) is None:
        return None
    pin, key = pinned or Pin(""), definition.member_key(member)
    version = definition.version if pin.programs.packages else major(definition.version)
    is_current = pin.member == key and pin.programs.version in (version or pin.programs.version, definition.version)
    is_current |= definition.is_origin(member) and not pin.member
    programs = pin.programs if is_current else PinnedPrograms(version=definition.version)
    check_extra(parsed.settings.programs, checks)
    choose = partial(resolve_programs, pinned=programs, checks=checks)
    keep_server = bool(is_current and programs.directories and not programs.packages)
    extensions = _extensions(use, parsed.settings.programs, programs)
    programs = choose_extensions(parsed.settings.programs, extensions, choose, keep_server=keep_server)
    pin = replace(pin, recipe=definition.recipe, ports=member.ports, programs=programs, member=key)
    return _build(use, parsed, pin, checks, (definition, member))


def _extensions(use: Use, programs: Programs, pinned: PinnedPrograms) -> list[str]:
    """The declared extensions, and the installed ones, which the data may need."""
    declared = str(use.constant("extensions") or "").split() if "extensions" in use.overrides else []
    return declared + [name for name, package in programs.extensions.items() if package in pinned.packages]


def _programs(use: Use, settings: RecipeFile, pinned: PinnedPrograms, checks: Checks) -> PinnedPrograms:
    programs, version = settings.programs, major(use.version)
    extensions = _extensions(use, programs, pinned)
    if use.name in checks.upgrades:
        requested = checks.upgrades[use.name] or use.version
        if version not in ("", major(requested)):
            raise Refused(f"`{use.name}` declares version {version}", hint="change `version:`, and run `hw apply`")
        return choose_extensions(
            programs, extensions, partial(upgrade_programs, pinned=pinned, version=requested, checks=checks)
        )
    if version and (programs.jars or not (programs.conda or programs.version_option)):
        raise Refused("the recipe cannot select a version", hint="remove `version`")
    if version and pinned.version and version != major(pinned.version):
        message = f"`{use.name}` keeps running version {major(pinned.version)}"
        use.context.report.warn(use.location, message, f"run `hw service upgrade {use.name}` to switch to {version}")
    current = pinned if pinned.version else replace(pinned, version=use.version)
    choose = partial(resolve_programs, pinned=current, checks=checks)
    return choose_extensions(programs, extensions, choose, keep_server=bool(pinned.version and not pinned.packages))


def _warn_if_untested(use: Use, programs: Programs, pinned: PinnedPrograms, checks: Checks) -> None:
    if version := untested_version(programs, pinned, checks):
        message = f"`{use.name}` uses version {version}, but its recipe was tested only up to {programs.version_tested}"
        hint = f"its safeguards may not work; update Headworks, then run `hw service upgrade {use.name}`"
        use.context.report.warn(use.location, message, hint)


def _build(
    use: Use, parsed: _Parsed, pin: Pin, checks: Checks, membership: tuple[Definition, ReplicaMember]
) -> Expansion:
    (recipe, tree, settings), (definition, member) = parsed, membership
    ports, programs = member.ports, pin.programs
    pin = replace(pin, digest=recipe.digest, user=_user(use, [pin.user, *settings.users], checks))
    main = _merge_layers(_defaults(use, tree, pin), _child(tree, use.section.removesuffix("s")), use.node, key=UNIT)
    if settings.replication is not None:
        peers = replication.member_settings(definition, member, settings.replication)
        main = _merge_layers(main, _node(peers, use.location))
    hooks = [name for name, runs in (("join", member not in definition.founders), ("leave", definition.former)) if runs]
    if checks.machine and "${" not in (path := text_of(_child(main, "env").get("PATH"))):
        check_external(settings.programs, ":".join((*programs.directories, path, checks.path)))
    units = [(use.section, use.name, main), *_companions(use, tree, main, hooks)]
    published = settings.publish if settings.publish is not None else ports.keys() & {"port"}
    if unknown := sorted(set(published) - ports.keys()):
        raise Refused(f"the recipe publishes the unknown port `{unknown[0]}`", hint="declare it in its `ports:`")
    provision = Provision(
        pin.recipe,
        ports,
        published=tuple(ports[name] for name in published),
        units=tuple(f"{MAIN}/{name}" for _, name, _ in units),
        services=tuple(f"{MAIN}/{name}" for section, name, _ in units if section == "services"),
        accounts_task=f"{MAIN}/{use.name}-accounts" if settings.accounts else "",
        env={name: _template(use, main, node) for name, node in _child(tree, "binding").entries.items()},
        address=_template(use, main, tree.entries["address"]) if settings.address else "",
        version=programs.version,
        version_command=settings.programs.version_command(programs),
        databases=tuple(_template(use, main, word) for word in _items(tree.get("databases"))),
        read_only=settings.read_only,
    )
    if pin.member:
        scope = _merge_layers(main, _node({"vars": {"data_dir": _data_dir(use)}}, use.location))
        synced, recover, leader, step_down = (
            tuple(_template(use, scope, word) for word in _items(_child(tree, "replication").get(key)))
            for key in ("synced", "recover", "leader", "step_down")
        )
        provision = replace(
            provision,
            node=REPLICATED,
            published=tuple(peer.ports[name] for peer in definition.members for name in published),
            synced=synced,
            recover=recover,
            leader=leader,
            step_down=step_down,
            route=definition.provision.route,
        )
    units = [(section, name, _with_service_name(unit, use.name)) for section, name, unit in units]
    return Expansion(recipe, pin, provision, units)


def _initial_pin(use: Use, pinned: Pin | None, checks: Checks) -> Pin:
    recipe = use.context.scope.constant(text_of(use.node.get("use")))
    if pinned is None:
        return Pin(recipe)
    if pinned.recipe == recipe:
        return replace(pinned, digest="") if use.name in checks.upgrades else pinned
    if not (is_shipped(recipe) and is_shipped(pinned.recipe)):  # a recipe was moved, or copied to be customized
        return replace(pinned, recipe=recipe, digest="")
    if any(Path(checks.home or "", Layout.VOLUMES, MAIN, use.name).glob("*")):
        message = f"`{use.name}` has data from the recipe `{pinned.recipe}`"
        raise Refused(message, hint="give the new service another name, or delete the data with `hw service rm`")
    return Pin(recipe)


def _parse(use: Use, recipe: Recipe, *, replicated: bool = False) -> _Parsed | None:
    """The recipe with its enabled `when:` sections. Returns None after reporting errors."""
    report, file = use.context.report, str(recipe.directory / RECIPE_FILE)
    tree = read(recipe.files[RECIPE_FILE], file, report)
    kind = use.section.removesuffix("s")
    if not isinstance(tree, MappingNode) or not isinstance(tree.get(kind), MappingNode):
        hint = "a recipe with `service:` belongs under `services:`, and one with `task:` under `tasks:`"
        raise Refused(f"{file} does not define a `{kind}:`", hint=hint)
    if replicated:
        tree = _merge_layers(tree, _child(_child(tree, "when"), "nodes"))
    options = _child(tree, "when")
    for name in (name for name in options.entries if name != "nodes"):
        default = core_value(text_of(_child(tree, "vars").get(name)))
        enabled = use.constant(name) if name in use.overrides else default
        if not isinstance(enabled, bool):
            raise Refused(f"the variable `{name}` must be `true` or `false`", hint="set it in `vars:`")
        if enabled:
            tree = _merge_layers(tree, _child(options, name))
    declared = {**_child(tree, "vars").entries, **_child(tree, "ports").entries}
    declared |= _child(_child(tree, "replication"), "leader_ports").entries
    for name in use.overrides.keys() - declared:
        location, hint = _child(use.node, "vars").keys[name], did_you_mean(name, declared, "variables")
        if name in service_keys.VARIABLES:
            hint = f"only `postgresql` has it; if it is from an earlier version, run `hw service upgrade {use.name}`"
        report.add(location, f"the recipe has no variable `{name}`", hint, width=len(name))
    scope = _scope(use, _merge_layers(_child(tree, "vars"), _child(use.node, "vars")))
    settings, invalid = validate_section(RecipeFile, tree, replace(use.context, scope=scope))
    if not invalid and settings.replication is not None:
        replication.check_route(settings.replication, settings.ports)
    return None if invalid else _Parsed(recipe, tree, settings)


def _ports(use: Use, settings: RecipeFile, pin: Pin, reserved: set[int], checks: Checks) -> dict[str, int]:
    ports = {}
    for name, default in settings.ports.items():
        port = _port_override(use, name) or pin.ports.get(name) or free_port(default, reserved, probe=checks.machine)
        ports[name] = port
        reserved.add(port)
    return ports


def _port_override(use: Use, name: str) -> int | None:
    if name not in use.overrides:
        return None
    port = use.constant(name)
    if type(port) is not int or not 1 <= port <= PORT_MAX:
        raise Refused(f"the variable `{name}` is not a port number", hint=f"allowed: 1 to {PORT_MAX}")
    return port


def _user(use: Use, candidates: list[str], checks: Checks) -> str:
    """The user of the recipe's units on a platform that runs as root."""
    if not checks.root:
        return ""
    explicit = use.context.scope.constant(text_of(use.node.get("user")))
    user = explicit or next(filter(user_exists, candidates), FALLBACK_USER)
    if checks.home is not None:
        runtime = Path(os.path.realpath(checks.home), Layout.RUNTIME)
        if closed := closed_to(user, next(filter(Path.exists, (runtime, *runtime.parents)))):
            message = f"`{use.name}` runs as the user `{user}`, who cannot enter {closed}"
            raise Refused(message, hint=f"run `chmod o+x {closed}`, or use a home such as `--home /srv/headworks`")
    return user


def _data_dir(use: Use) -> str:
    return f"${{home}}/{Layout.VOLUMES}/{MAIN}/{use.name}"


def _recipe_dir(pin: Pin) -> str:
    return f"${{home}}/{Layout.RECIPES}/{pin.digest}"


def _defaults(use: Use, tree: MappingNode, pin: Pin) -> MappingNode:
    """The lowest layer of the main unit."""
    variables = {
        **pin.ports,
        "service": use.name,
        "recipe_dir": _recipe_dir(pin),
        "admin_password": f"${{secret:{admin_secret(use.name)}}}",
    }
    settings = {"vars": variables, "directory": "${recipe_dir}", **({"user": pin.user} if pin.user else {})}
    return _merge_layers(tree.only(("vars", "description")), _node(settings | {"uses_topics": False}, use.location))


def _companions(
    use: Use, tree: MappingNode, main: MappingNode, hooks: list[str]
) -> Iterator[tuple[str, str, MappingNode]]:
    declared = [(key, *entry) for key in ("services", "tasks") for entry in _child(tree, key).entries.items()]
    commands = tree.only(("accounts",)).entries | _child(tree, "replication").only(tuple(hooks)).entries
    for hook, command in commands.items():
        if not isinstance(command, SequenceNode):
            continue
        task = {
            "description": f"{_HOOKS[hook]} {use.name}",
            "command": command,
            "env": {ACCOUNTS: ""} if hook == "accounts" else {},
            "trigger": ["on-apply", {"after": {use.name: "ready"}}],
            "depends_on": [use.name],
            "timeout": "10m",
            "retries": 5,
            "restart": {"backoff": "1s"},
            "rerun_safe": True,
            **(replication.PERSISTENT_TASK if "replication" in tree.entries else {}),
        }
        declared.append(("tasks", hook, _node(task, tree.keys.get(hook, command.location))))
    shared_data = _node({"vars": {"data_dir": _data_dir(use)}}, use.location)
    for section, suffix, node in declared:
        unit = _merge_layers(main.only(_INHERITED), node)
        if declares_data(main) and not declares_data(unit):
            unit = _merge_layers(unit, shared_data)
        yield section, f"{use.name}-{suffix}", unit


def _with_service_name(unit: MappingNode, service: str) -> MappingNode:
    """Resolve `${service}` in references to other units, which do not support variables."""

    def resolve(node: Node) -> Node:
        if isinstance(node, SequenceNode):
            return SequenceNode(node.location, list(map(resolve, node.items)))
        if isinstance(node, ScalarNode):
            return _node(node.text.replace("${service}", service), node.location) if "${" in node.text else node
        resolved = MappingNode(node.location)
        for key, value in node.entries.items():
            resolved.put(key.replace("${service}", service), node.keys[key], resolve(value))
        return resolved

    references = {key: resolve(node) for key, node in unit.only(("depends_on", "trigger")).entries.items()}
    return MappingNode(unit.location, unit.entries | references, unit.keys)


def _template(use: Use, main: MappingNode, node: Node) -> str:
    scope = _scope(use, _merge_layers(_child(main, "vars"), _node(PLACEHOLDERS, use.location)))
    try:
        return scope.resolve(text_of(node))
    except VariableError as error:
        report_variable(error, node, use.context)
        return ""


def _scope(use: Use, variables: MappingNode) -> Scope:
    values = {name: text_of(node) for name, node in variables.entries.items()}
    return replace(use.context.scope, values={**use.context.scope.values, **values}, known={})


def _child(parent: MappingNode, key: str) -> MappingNode:
    child = parent.get(key)
    return child if isinstance(child, MappingNode) else MappingNode(parent.location)


def _items(node: Node | None) -> list[Node]:
    return node.items if isinstance(node, SequenceNode) else []


def _merge_layers(lowest: Node, *layers: Node, key: str = "") -> MappingNode:
    for layer in layers:
        lowest = merge(lowest, layer, key)
    assert isinstance(lowest, MappingNode)
    return lowest


def _node(value: Any, location: Location) -> Node:
    if isinstance(value, dict):
        entries = {key: _node(item, location) for key, item in value.items()}
        return MappingNode(location, entries, dict.fromkeys(entries, location))
    if isinstance(value, list):
        return SequenceNode(location, [_node(item, location) for item in value])
    return value if isinstance(value, Node) else ScalarNode(location, str(value), value)
