"""PostgreSQL tables as lookups."""

from headworks.connectors.postgresql.runtime.reader import PostgresqlReader
from headworks.model.stage.specs import Address
from headworks.stage.transforms.lookup_sources import Clients, TableLookup


def create_lookup(address: Address, _: Clients) -> TableLookup:
    """See `Scheme.lookup`."""
    return TableLookup(PostgresqlReader(address.place), address.name)
