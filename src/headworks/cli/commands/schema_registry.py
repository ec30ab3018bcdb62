"""`hw schema-registry`: an HTTP schema registry for Kafka clients.

Read next: `headworks/schema_registry/__init__.py`.
"""

lazy import asyncio
lazy import socket

import click

from headworks.cli.commands.metrics import address, allow_users_option, local_users
from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import home_option
from headworks.errors import Refused
lazy from headworks import unit
lazy from headworks.operations.topics.connection import connected
lazy from headworks.schema_registry.server import serve
lazy from headworks.schema_registry.topic import StoredRegistry


@declare(role=None, recorded=None)
@click.command("schema-registry")
@click.option("--listen", metavar="HOST:PORT", default="127.0.0.1:8081", show_default=True, help="Listen address.")
@click.option("--topic", default="_schemas", show_default=True, help="Topic that stores the schemas.")
@allow_users_option
@home_option
@click.pass_obj
def schema_registry(cli: CliContext, listen: str, topic: str, allow_users: str) -> None:
    """Serve a schema registry for Kafka clients.

    Runs in the foreground. Implements the part of the Confluent Schema Registry API that Avro and JSON Schema
    serializers use.
    """
    listen_address = address(listen)
    with connected(cli.client()) as (cluster, _):
        stored = StoredRegistry(cluster, topic)
        stored.open()
        family = socket.AF_INET6 if ":" in listen_address[0] else socket.AF_INET
        try:
            listener = socket.create_server(listen_address, family=family)
        except OSError as error:
            hint = "specify a free local port"
            raise Refused(f"cannot listen on {listen}: {error.strerror}", hint=hint) from None
        unit.ready()
        cli.message(f"the schema registry is at http://{listen}")
        asyncio.run(serve(listener, stored, local_users(cli, allow_users), asyncio.Event().wait()))
