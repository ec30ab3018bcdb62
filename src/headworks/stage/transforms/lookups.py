"""Keeps the lookup tables of a stage current.

A table is refreshed just before the query needs it, so an idle stage causes no load. If that fails, the stage waits: no
record is joined against a missing, outdated or accidentally empty table.

A record that finds no row may refer to one that was just inserted. So a miss counts only against a table loaded
after the record arrived. Such reloads are spaced out, and each serves all records that have arrived by then.

Read next: `arrivals.py`, `lookup_sources.py`, `records/sql/lookups.py`.
"""

import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from math import inf
from pkgutil import resolve_name

from headworks.connector_api.lookups import DEFAULT_EVERY, LOOKUPS, parse_lookup
from headworks.errors import Conflict, Error, Refused, Unavailable
from headworks.foundation.durations import duration
from headworks.foundation.installer import install_command
from headworks.model.stage.specs import Address, StageSpec
from headworks.records.sql.lookups import LookupRow, LookupTables
from headworks.records.sql.statements import joined_query_problem
from headworks.stage.transforms.arrivals import Arrivals
from headworks.stage.transforms.lookup_sources import Clients, LookupSource

TIME_FRACTION = 0.2  # slow lookups are refreshed less often
RELOAD_S_MIN = 1.0  # between a load and a reload for a miss


@dataclass
class _Lookup:
    address: Address
    source: LookupSource
    version: object = None
    due_at: float = -inf
    loaded_at: float = -inf  # when the last load began
    took_s: float = 0.0


class Lookups:
    """The lookups of one delivery. The tables in `given` have these fixed rows, and their addresses are not used."""

    def __init__(
        self, stage: StageSpec, clients: Clients, given: Mapping[str, Sequence[LookupRow]] | None = None
    ) -> None:
        self._sql, self.tables = stage.sql, LookupTables(stage.sql)
        self._lookups = dict[str, _Lookup]()
        for name, text in stage.lookups.items():
            if given is not None and name in given:
                columns = [*(column for row in given[name] for column in row), *self.tables.qualified_columns(name)]
                self.tables.replace(name, dict.fromkeys(columns or ["key"]), given[name])
            else:
                self._lookups[name] = _create(name, text, clients)
        self._checked_columns: object = None
        self.arrivals = Arrivals()

    def refresh(self) -> bool:
        """Reload the tables that are due, and return whether their columns have changed. Never raises Refused, which
        would dead-letter the waiting records.
        """
        for name, lookup in self._lookups.items():
            if time.monotonic() >= lookup.due_at:
                self._load(name, lookup)
        if self.tables.columns == self._checked_columns:
            return False
        if problem := joined_query_problem(self._sql, self.tables.database):
            for lookup in self._lookups.values():
                lookup.due_at = -inf
            raise Conflict(f"the query does not fit its lookups: {problem}")
        self._checked_columns = dict(self.tables.columns)
        return True

    def reload_outdated(self, names: Collection[str]) -> bool:
        """Reload those of these tables that are older than the current records, and return whether any has changed."""
        outdated = {
            name: lookup
            for name, lookup in self._lookups.items()
            if name in names and lookup.loaded_at < self.arrivals.arrived_by
        }
        if not outdated:
            return False
        self.arrivals.prepare_reload(max(map(self._earliest_reload, outdated.values())))
        versions = [lookup.version for lookup in outdated.values()]
        for name, lookup in outdated.items():
            self._load(name, lookup)
        if self.tables.columns != self._checked_columns:  # the retry compiles the query again
            raise Unavailable(f"the columns of the lookup {', '.join(outdated)} have changed")
        return versions != [lookup.version for lookup in outdated.values()]

    def _earliest_reload(self, lookup: _Lookup) -> float:
        if lookup.address.kind == "csv":  # an unchanged file is not read
            return -inf
        interval_s = max(lookup.took_s / TIME_FRACTION, RELOAD_S_MIN if self.arrivals.can_accumulate else 0.0)
        return min(lookup.loaded_at + interval_s, lookup.due_at)

    def _load(self, name: str, lookup: _Lookup) -> None:
        try:
            self._read(name, lookup)
        except Error as error:
            lookup.due_at = -inf
            raise Unavailable(f"cannot read the lookup {name}: {error.message}", hint=error.hint) from error

    def _read(self, name: str, lookup: _Lookup) -> None:
        began_at, options = time.monotonic(), lookup.address.options
        if (contents := lookup.source.read(lookup.version)) is not None:
            lookup.version, columns = None, contents.columns
            if lookup.address.is_platform_topic:  # like a record, it may lack a field
                columns = dict.fromkeys(self.tables.qualified_columns(name)) | columns
            if not self.tables.replace(name, columns, contents.rows) and options.get("empty") != "allow":
                raise Unavailable("it has no rows", hint="if that is intended, add `empty=allow` to its address")
            lookup.version = contents.version
        lookup.loaded_at = began_at
        lookup.took_s = time.monotonic() - began_at
        lookup.due_at = began_at + max(duration(options.get("every", DEFAULT_EVERY)), lookup.took_s / TIME_FRACTION)


def _create(name: str, text: str, clients: Clients) -> _Lookup:
    """Validates the address again, now that its variables are resolved."""
    try:
        address = parse_lookup(text)
        connector = LOOKUPS[address.kind]
        if problem := connector.problem(address):
            raise ValueError(problem.message)
        return _Lookup(address, resolve_name(connector.constructor)(address, clients))
    except ValueError as error:
        raise Refused(f"cannot use the lookup {name}: {error}") from error
    except ImportError as error:
        message = f"cannot use the lookup {name}: the package {error.name} is not installed"
        raise Refused(message, hint=install_command(connector.scheme.extra), code="missing_package") from error
