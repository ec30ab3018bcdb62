"""Validates `bind:` and resolves `service:NAME` addresses.

Read next: `model/recipes/bindings.py`, which applies bindings.
"""

import re
from collections.abc import Mapping
from functools import partial

from msgspec.structs import replace

from headworks.config.building.declared import Declared
from headworks.config.building.placement import EVERY
from headworks.config.reading.layers import MAIN
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.schema.stages import Stage
from headworks.connector_api.declaration import split_options
from headworks.connector_api.registry import SOURCES, connector_by_prefix
from headworks.connector_api.table_sources import CAPTURE
from headworks.model.recipes.bindings import bound
from headworks.model.recipes.provisions import REPLICATED, Binding, Client, Provision
from headworks.model.releases.releases import OF_PLATFORM
from headworks.model.specs import UnitSpec
from headworks.names import short

_ADDRESS = re.compile(r"service:([\w-]*)(.*)", re.ASCII | re.DOTALL)
_FIELD = re.compile(r"(?<!\$)(\$*)\$\{([\w-]+)\.([a-z]+)\}", re.ASCII)
_PREFIX = re.compile(r"(?!HEADWORKS_)(?:[A-Za-z_]\w*)?", re.ASCII)
KeyPath = tuple[str | int, ...]


class Binder:
    """Binds the units and engines of one configuration to its services."""

    def __init__(self, provisions: Mapping[str, Provision], node: str = "") -> None:
        self._node = node  # set for platform.yaml, whose unit names are unique only within a node
        self.provisions = dict(provisions)  # by full name
        self.invalid: set[str] = set()  # services whose errors have been reported

    def bind(self, declared: Declared) -> tuple[Declared, tuple[Binding, ...]]:
        """Return the unit with resolved addresses of stages and smoke tests, and its bindings."""
        bindings = self._explicit(declared)
        declared = self._with_field_markers(declared, bindings)
        settings = declared.settings

        def resolve(text: str, *path: str | int) -> str:
            if (reference := self._reference(declared, text, path)) is None:
                return text
            service, suffix = reference
            provision = self.provisions[service]
            implicit = Binding(self._client(service, declared, declared.app), None, provision.node)
            binding = bindings.setdefault(service, implicit)
            if path == ("from",) and split_options(suffix, [CAPTURE])[1]:
                bindings[service] = replace(binding, client=replace(binding.client, captures=True))
            if path == ("from",):
                _warn_of_unread_brokers(declared, service, provision)
            return _join(binding.client.fill(provision.address), suffix)

        if isinstance(settings, Stage):
            source = settings.from_ and resolve(settings.from_, "from")
            targets = [resolve(text, "to", index) for index, text in enumerate(settings.to)]
            lookups = {name: resolve(text, "lookup", name) for name, text in settings.lookup.items()}
            resolved = settings.model_copy(update={"from_": source, "to": targets, "lookup": lookups})
            declared = replace(declared, settings=resolved)
        if settings.upgrade is not None:
            smoke = [
                test.model_copy(update={"address": resolve(test.address, "upgrade", "smoke", index, "address")})
                if test.sql and test.address
                else test
                for index, test in enumerate(settings.upgrade.smoke)
            ]
            upgrade = settings.upgrade.model_copy(update={"smoke": smoke})
            declared = replace(declared, settings=declared.settings.model_copy(update={"upgrade": upgrade}))
        return declared, tuple(bindings.values())

    def apply(self, unit: UnitSpec, bindings: tuple[Binding, ...]) -> UnitSpec:
        """Add the results of `bind` to the unit's spec."""

        def with_templates(binding: Binding) -> Binding:
            marker = f"<{short(binding.client.service)}."
            return replace(binding, templates={name: text for name, text in unit.env.items() if marker in text})

        return bound(replace(unit, bindings=tuple(map(with_templates, bindings))), self.provisions)

    def _with_field_markers(self, declared: Declared, bindings: Mapping[str, Binding]) -> Declared:
        """Turn `${db.host}` in `env` into a marker, which `bound` fills in whenever the service changes."""

        def marker(variable: str, match: re.Match[str]) -> str:
            dollars, service, field = match.groups()
            if len(dollars) % 2:  # escaped
                return match[0]
            if f"{MAIN}/{service}" not in bindings:
                if service not in declared.settings.bind:
                    declared.refuse(("env", variable), f"the unit does not bind `{service}`", f"add `bind: {service}`")
            elif field not in (fields := self.provisions[f"{MAIN}/{service}"].fields):
                hint = did_you_mean(field, fields, "fields") or "use the variables that the binding sets"
                declared.refuse(("env", variable), f"the binding to `{service}` has no field `{field}`", hint)
            return f"{'$' * (len(dollars) // 2)}<{service}.{field}>"

        env = {name: _FIELD.sub(partial(marker, name), text) for name, text in declared.settings.env.items()}
        if env == declared.settings.env:
            return declared
        return replace(declared, settings=declared.settings.model_copy(update={"env": env}))

    def engine(self, file: Declared, engine: str, text: str) -> str:
        """Resolve the address of an engine, and register its account."""
        if (reference := self._reference(file, text, ("engines", engine))) is None:
            return text
        service, suffix = reference
        provision, client = self.provisions[service], Client(service, f"{OF_PLATFORM}/{engine}", OF_PLATFORM)
        if provision.node == REPLICATED:
            file.refuse(("engines", engine), "this engine cannot use a replicated service", "write its address")
        self.provisions[service] = replace(provision, engines=(*provision.engines, client))
        return _join(client.fill(provision.address), suffix)

    def _client(self, service: str, declared: Declared, namespace: str) -> Client:
        suffix = f".{self._node}" if self._node and self.provisions[service].node == REPLICATED else ""
        return Client(service, declared.full_name + suffix, namespace)

    def _explicit(self, declared: Declared) -> dict[str, Binding]:
        bindings, owners = {}, dict[str, str]()
        for name, settings in declared.settings.bind.items():
            path, service = ("bind", name), f"{MAIN}/{name}"
            if (provision := self._find(declared, name, path)) is None:
                continue
            if not _PREFIX.fullmatch(settings.prefix):
                declared.refuse((*path, "prefix"), f"`{settings.prefix}` is not a valid prefix", "for example `OLD_`")
            for variable in (settings.prefix + key for key in provision.env):
                if owners.setdefault(variable, name) != name:
                    prefix = f"{name.upper().replace('-', '_')}_"
                    hint = f'add a prefix: `bind: {{{owners[variable]}: "", {name}: {prefix}}}`'
                    declared.refuse(path, f"`{owners[variable]}` and `{name}` both set {variable}", hint, key=True)
                    break
                if variable in declared.settings.env and f"${{{name}." not in declared.settings.env[variable]:
                    message = f"this overrides the {variable} of the binding to `{name}`"
                    declared.warn(("env", variable), message, "remove it to use the provisioned service")
            if settings.read_only and not provision.read_only:
                hint = f"only `postgresql` has them; if it is from an earlier version, run `hw service upgrade {name}`"
                declared.refuse((*path, "read_only"), f"the recipe of `{name}` has no read-only accounts", hint)
            client = self._client(service, declared, settings.app or declared.app)
            client = replace(client, read_only=settings.read_only)
            bindings[service] = Binding(client, settings.prefix, provision.node)
        return bindings

    def _reference(self, declared: Declared, text: str, path: KeyPath) -> tuple[str, str] | None:
        """Split a valid `service:NAME` address into the service's full name and the rest."""
        match = _ADDRESS.fullmatch(declared.text(text, *path, secrets=True))
        if match is None:
            return None
        provision = self._find(declared, match[1], path)
        if provision is not None and provision.address:
            return f"{MAIN}/{match[1]}", match[2]
        if provision is not None:
            declared.refuse(path, f"the recipe `{provision.recipe}` has no `address`", "write the complete address")
        declared.context.report.unreadable.add(declared.at(path)[0])  # suppresses errors about the unknown scheme
        return None

    def _find(self, declared: Declared, name: str, path: KeyPath) -> Provision | None:
        provision = self.provisions.get(f"{MAIN}/{name}")
        if provision is None and name not in self.invalid:
            known = [service.partition("/")[2] for service in self.provisions]
            hint = "declare it with `use:` in platform.yaml, or run `hw deploy` on its node (see `hw service ls`)"
            hint = f"{did_you_mean(name, known, 'services')}\n{hint}" if known else hint
            declared.refuse(path, f"`{name}` is not a provisioned service on this node", hint, key=path[0] == "bind")
        return provision


def _warn_of_unread_brokers(declared: Declared, service: str, provision: Provision) -> None:
    """The members of a replicated MQTT service are independent, and a stage reads the one on its node."""
    node = declared.settings.node
    is_on_every_node = node is not None and EVERY in node
    source = connector_by_prefix(SOURCES, provision.address)
    if provision.node == REPLICATED and source and source.scheme.has_independent_servers and not is_on_every_node:
        message = f"this stage reads only one of the brokers of `{short(service)}`"
        declared.warn(("from",), message, "deploy it in an app with `node: every`")


def _join(address: str, suffix: str) -> str:
    """Append a path and a query to an address, which may have its own query."""
    (base, _, own_query), (path, _, query) = address.partition("?"), suffix.partition("?")
    return f"{base}{path}?{'&'.join(filter(None, (own_query, query)))}".removesuffix("?")
