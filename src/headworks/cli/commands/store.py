"""`hw store`: user entries in the platform's store, such as those that `change` triggers watch.

In a cluster, all nodes see the same entries under `/shared`.
"""

import sys
import time
from functools import partial
from pathlib import Path
from urllib.parse import quote
lazy import json

import click

from headworks.cli.broken_pipe import until_output_closes
from headworks.cli.context import CliContext, format_response, print_lines
from headworks.cli.declaration import declare
from headworks.cli.options import ValueCommand, home_option, output_options
from headworks.cli.text import Display, columns
from headworks.client import ANY_BYTES
from headworks.client.responses import Changed, Entries, StorePlaceShape
from headworks.client.waiting import retry_unavailable
from headworks.config.hosted_store import ADDRESSES, PORT
from headworks.errors import from_dict
from headworks.foundation.sizes import size
from headworks.operations.times import clock
lazy from headworks.client.store_file import saved_entries
lazy from headworks.config.store_address import admit_store
lazy from headworks.operations.hosted_store import hosting
lazy from headworks.operations.hosted_store.hosting import recover_majority, remove_superseded
lazy from headworks.store.types import VALUE_BYTES_MAX

SECONDS_MAX = 60.0
POLL_INTERVAL_S = 0.2
MOVE_TIMEOUT_S = 600.0  # allows for moving a large store to a slow server


@click.group()
def store() -> None:
    """Read and write the key-value store.

    Each node has its own store. Keys under /shared/user are shared by all nodes.
    """


@declare(role="admin", recorded=None)
@store.command()
@click.argument("prefix", default="/user")
@output_options
@click.pass_obj
def ls(cli: CliContext, prefix: str) -> None:
    """List the keys under PREFIX (default: /user)."""
    client = cli.client()
    response = client.fetch(Entries, "GET", "/v1/store", prefix=_absolute_key(prefix))
    while response.get("more"):
        after = response["entries"][-1]["key"]
        following = client.fetch(Entries, "GET", "/v1/store", prefix=_absolute_key(prefix), after=after)
        response = {**following, "entries": response["entries"] + following["entries"]}
    cli.show(response, view, lambda data: [entry["key"] for entry in data["entries"]])


@declare(role="admin", recorded=None)
@store.command()
@click.argument("key")
@home_option
@click.pass_obj
def get(cli: CliContext, key: str) -> None:
    """Print the value of KEY, byte for byte."""
    sys.stdout.buffer.write(_exchange(cli, "GET", key))


@declare(role="admin", recorded="by_api")
@store.command(cls=ValueCommand)
@click.argument("key")
@click.argument("value")
@home_option
@click.pass_obj
def put(cli: CliContext, key: str, value: str) -> None:
    """Set KEY to VALUE.

    KEY must start with /user/ or /shared/user/. If VALUE is `-`, it is read from stdin.
    """
    # One byte more than the limit is enough for the platform to reject the value.
    data = sys.stdin.buffer.read(VALUE_BYTES_MAX + 1) if value == "-" else value.encode("utf-8", "surrogateescape")
    _exchange(cli, "PUT", key, data)


@declare(role="admin", recorded="by_api")
@store.command()
@click.argument("key")
@home_option
@click.pass_obj
def rm(cli: CliContext, key: str) -> None:
    """Remove KEY."""
    _exchange(cli, "DELETE", key)


@declare(role="admin", recorded="by_api", linux_feature="clusters")
@store.command()
@click.argument("address")
@click.option(
    "--replace", is_flag=True, help="Overwrite the store of another platform with the same name at the destination."
)
@click.option("--force", is_flag=True, help="Move even if a running node cannot be reached to test the new address.")
@output_options
@click.pass_obj
def move(cli: CliContext, address: str, replace: bool, force: bool) -> None:
    """Migrate the cluster store to another engine.

    ADDRESS is postgresql://…, etcd://…, zookeeper://…, or `embedded` for this node. Changing `engines: {store: …}` in
    platform.yaml has the same effect. Units keep running. If the migration is interrupted, either the old or the new
    store is in effect; run the command again to resume.
    """
    body = {"address": admit_store(address), "replace": replace, **({"force": True} if force else {})}
    response = cli.client().fetch(StorePlaceShape, "PUT", "/v1/nodes/store", body, timeout_s=MOVE_TIMEOUT_S)
    remove_superseded(cli.client(), cli.message)
    _show_location(cli, response)


def _show_location(cli: CliContext, response: StorePlaceShape) -> None:
    location = f"on node {response['node']}" if response["node"] else f"at {response['address']}"
    cli.show(response, lambda _, __: [f"the cluster store is {location}"], lambda _: [location])
    if warning := response.get("warning"):
        cli.message(warning, "yellow")


@declare(role="admin", recorded="by_command", linux_feature="clusters")
@store.command()
@click.argument("nodes", nargs=-1)
@click.option("--engine", type=click.Choice(list(ADDRESSES)), help="Server to run (default: the current one, or etcd).")
@click.option(
    "--port", type=click.IntRange(1024, 65000), help=f"Lowest loopback port of new members (default: {PORT})."
)
@click.option("--rebuild", is_flag=True, help="Replace healthy members too, to upgrade them and rotate the password.")
@click.option("--clean", is_flag=True, help="Only delete unused members, such as those of an unfinished attempt.")
@output_options
@click.pass_obj
def host(
    cli: CliContext, nodes: tuple[str, ...], *, engine: str | None, port: int | None, rebuild: bool, clean: bool
) -> None:
    """Replicate the cluster store on NODES.

    Runs etcd or ZooKeeper on 3, 5 or 7 servers and migrates the store to it. Units keep running. Run the command again
    to resume after an interruption, to repair a member, or with other NODES to replace one. NODES defaults to the
    current members.
    """
    if clean and (nodes or engine or port or rebuild):
        raise click.UsageError("--clean cannot be combined with NODES, --engine, --port or --rebuild.")
    if clean:
        hosting.clean_up(cli.client(), cli.message)
        _show_location(cli, cli.client().fetch(StorePlaceShape, "GET", "/v1/nodes/store/server"))
        return
    result = hosting.host_store(cli.client(), nodes, cli.message, engine=engine or "", port=port or 0, rebuild=rebuild)
    summary = f"the cluster store is replicated on {', '.join(result['nodes'])} ({result['engine']})"
    cli.show(result, lambda _, __: [summary], lambda _: [result["service"]])
    if result["warning"]:
        cli.message(f"warning: {result['warning']} on each member, then run `hw store host --rebuild`", "yellow")


@declare(role="admin", recorded="by_command", linux_feature="clusters", sent_paths=("file",))
@store.command()
@click.argument("file", required=False, type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option("--yes", is_flag=True, help="Confirm that the other members are lost and will stay off.")
@home_option
@click.pass_obj
def recover(cli: CliContext, file: Path | None, yes: bool) -> None:
    """Recover a store that has lost its majority or is corrupt.

    Without FILE, moves a hosted cluster store that has lost most of its members to this node, using this member's data
    or its restored backup.

    FILE is the corrupt store file that `hw doctor` advised you to move aside. Only keys under /user are recovered from
    it, and existing keys are not overwritten.
    """
    if file is None:
        node = recover_majority(cli.client(), cli.message, confirmed=yes)
        cli.message(f"recovered the cluster store on {node}; it has only one copy until you run `hw store host`")
        cli.message("remove the lost nodes with `hw node rm`, and check `hw status`")
        return
    saved = saved_entries(cli.home, file)
    existing = {entry["key"] for entry in cli.client().fetch(Entries, "GET", "/v1/store", prefix="/user")["entries"]}
    missing = {key: value for key, value in saved.items() if key not in existing}
    for key, value in missing.items():
        _exchange(cli, "PUT", key, value)
    cli.message(f"entries restored: {len(missing)}; already present: {len(saved) - len(missing)}")


@declare(role="admin", recorded=None)
@store.command()
@click.argument("prefix", default="/user")
@output_options
@click.pass_obj
def watch(cli: CliContext, prefix: str) -> None:
    """Watch PREFIX and the keys under it (default: /user)."""
    client, after, prefix = cli.client(), None, _absolute_key(prefix)
    with until_output_closes():
        while True:
            response = retry_unavailable(
                client, partial(client.fetch, Changed, "GET", "/v1/changes", prefix=prefix, after=after)
            )
            after = response["revision"]
            for change in response["changes"]:
                if cli.form in ("table", "wide"):
                    print_lines([f"{clock(time.time())}  {change['key']}{'  removed' if change['removed'] else ''}"])
                else:
                    print_lines([change["key"]] if cli.form == "name" else format_response(change, "json"))
            time.sleep(POLL_INTERVAL_S)


def _absolute_key(key: str) -> str:
    """Normalize a key to start with `/`, which users may omit."""
    return f"/{key.lstrip('/')}"


def _exchange(cli: CliContext, method: str, key: str, value: bytes | None = None) -> bytes:
    """Send a request with a raw body, and return the raw response."""
    path = f"/v1/store/{quote(_absolute_key(key)[1:], errors=ANY_BYTES)}"
    status, body = cli.client().exchange(method, path, value, timeout_s=SECONDS_MAX)
    if status >= 400:
        raise from_dict(json.loads(body))
    return body


def view(response: Entries, display: Display) -> list[str]:
    """`hw.store/1` as a table."""
    if not response["entries"]:
        return ["no matching entries"]
    rows = [[entry["key"], size(entry["size_bytes"]), str(entry["revision"])] for entry in response["entries"]]
    return columns(["KEY", "SIZE", "REVISION"], rows, display)
