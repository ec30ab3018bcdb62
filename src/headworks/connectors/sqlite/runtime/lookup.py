"""SQLite tables as lookups."""

from headworks.connectors.sqlite.runtime.reader import SqliteReader
from headworks.model.stage.specs import Address
from headworks.stage.transforms.lookup_sources import Clients, TableLookup


def create_lookup(address: Address, _: Clients) -> TableLookup:
    """See `Scheme.lookup`."""
    return TableLookup(SqliteReader(address.place, only_reads=True), address.name)
