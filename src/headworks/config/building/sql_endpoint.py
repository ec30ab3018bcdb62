"""Builds the settings of the SQL endpoint from `sql:`."""

from headworks.config.building.broker import listener_tls
from headworks.config.building.cluster import server_problem
from headworks.config.building.declared import Declared
from headworks.config.building.host_checks import Checks
from headworks.config.schema.sql_endpoint import SqlEndpoint
from headworks.foundation.addresses import is_loopback
from headworks.model.specs import SqlSpec


def build_sql(declared: Declared, settings: SqlEndpoint | None, checks: Checks) -> SqlSpec | None:
    """Build and validate the spec of the endpoint's process."""
    if settings is None:
        return None
    path = ("sql", "listen")
    if server_problem(settings.listen):
        declared.refuse(path, f"invalid address `{settings.listen}`", "write HOST:PORT, such as 127.0.0.1:5433")
    elif settings.tls is None and not is_loopback(settings.listen.rpartition(":")[0].strip("[]")):
        hint = "add `tls: {certificate: site.pem, key: site.key}`, or listen on 127.0.0.1"
        declared.refuse(path, "tokens and results would cross the network in plain text", hint)
    return SqlSpec(settings.listen, *listener_tls(declared, "sql", settings.tls, checks))
