"""The package extras that a configuration needs on the node that runs it. Pure."""

from collections.abc import Iterable

from headworks.config.store_address import CLIENTS
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.notifications.destinations import APPRISE
lazy from headworks.connector_api.registry import connectors_of

# A configuration can be applied without these extras; their absence is only a warning.
TOLERATED = frozenset({"apprise", "avro", "kafka", "parquet", "postgresql", "redis"})


def declared_extras(unit: UnitSpec) -> list[tuple[str, str]]:
    """The extras of a unit's proxy and connectors, each with the key that needs it."""
    if unit.proxy is not None and unit.proxy.acme is not None:
        return [("proxy", "acme")]
    if unit.stage is None:
        return []
    return [
        (key, extra)
        for key, address, connector in connectors_of(unit.stage)
        for extra in (connector.scheme.extra, *connector.more_extras(address))
        if extra and not address.is_shared
    ]


def unit_extras(units: Iterable[UnitSpec]) -> set[str]:
    """All extras that these units need."""
    needed = set[str]()
    for unit in units:
        needed.update(extra for _, extra in declared_extras(unit))
        if unit.replica_of and "LEADER_TTL" in unit.env:  # a member of replicated PostgreSQL
            needed.add("patroni")
        if unit.streams.startswith("kafka"):
            needed.add("kafka")
        if unit.stage and "AVRO_REGISTRY_URL" in unit.env:
            needed.add("avro")
        if unit.upgrade and any(
            test.kind == "sql" and test.address.startswith("postgres") for test in unit.upgrade.smoke
        ):
            needed.add("postgresql")
    return needed


def platform_extras(platform: PlatformSpec) -> set[str]:
    """The extras of a platform's units and settings."""
    needed = unit_extras(platform.units.values())
    for address in platform.engines.values():
        needed.update(extra for extra in ("kafka", "redis") if address.startswith(extra))
        needed.add(CLIENTS.get(address.partition("://")[0], ("", ""))[0])
    if any(url.startswith(APPRISE) for url in (*platform.alerts.to, *(report.to for report in platform.reports))):
        needed.add("apprise")
    if platform.dashboards and any(map(_has_local_archive, platform.units.values())):  # trends read them
        needed.add("query")
    if platform.sql is not None:
        needed.add("query")
    if platform.reports:
        needed.add("reports")
    return needed - {""}


def _has_local_archive(unit: UnitSpec) -> bool:
    ends = connectors_of(unit.stage) if unit.stage else ()
    return any(connector.archive and connector.scheme.is_local for _, _, connector in ends)
