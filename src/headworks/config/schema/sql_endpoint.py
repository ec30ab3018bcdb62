"""The keys of `sql:`, which configures the read-only SQL endpoint."""

from pydantic import Field

from headworks.config.schema.broker import ListenerTls
from headworks.config.schema.field_types import Constant
from headworks.config.schema.section import Section


class SqlEndpoint(Section):
    """Serves the tables of `hw query` to PostgreSQL clients. Their password is an access token."""

    listen: Constant = Field(description="`HOST:PORT` to listen on, such as `127.0.0.1:5433`.")
    tls: ListenerTls | None = Field(
        default=None, description="TLS certificate and key, which all clients must then use. Required beyond loopback."
    )
