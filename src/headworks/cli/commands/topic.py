"""`hw topic`: the platform's topics, their records and their consumers.

The commands speak the Kafka protocol, so they work with both the embedded broker and an external cluster. The first
command starts the embedded broker. The implementation is in `cli/topics/`, which is imported lazily.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any
lazy from urllib.parse import quote

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import home_option, output_options
from headworks.cli.topics.csv_options import csv_options
from headworks.cli.topics.history_commands import correct, history, load
from headworks.client import ANY_BYTES, Answer
from headworks.client.grant import as_platform
from headworks.client.responses import AcknowledgedIncidents, Stages, Topics
from headworks.errors import Error, NotFound, Refused
from headworks.foundation.sizes import pluralize
from headworks.operations.topics.connection import (
    connected,
    shared_topics_node,
)
lazy from headworks.cli.topics import tables
lazy from headworks.cli.topics.limits import limits_response, limits_view
lazy from headworks.cli.topics.manage import empty_topic, forget_group, remove, repair_topic, reset_group, reset_view
lazy from headworks.cli.topics.records import RecordFilter, show_records, write_records
lazy from headworks.cli.topics.replicas import print_plan
lazy from headworks.model.stage.specs import shared_name
lazy from headworks.operations.platform_zone import zone_of
lazy from headworks.operations.topics.csv_import import import_csv
lazy from headworks.operations.topics.export_import import read_files, write_files
lazy from headworks.operations.topics.migration import abort_migration, migrate_topics
lazy from headworks.operations.topics.positions import parse_position
lazy from headworks.streams.client.interface import KafkaClient
lazy from headworks.tabular.layout import CsvOptions

REDRIVE_S_MAX = 30 * 86_400.0  # `--every` can make it slow


@contextmanager
def _connected_for(cli: CliContext, name: str) -> Iterator[tuple[KafkaClient, Topics, str]]:
    """Like `connected`, for a name that may be `shared:TOPIC`. Also yields the name without the prefix."""
    shared = _shared_name(name)
    with connected(cli.client(), shared=shared is not None) as (cluster, topics_info):
        try:
            yield cluster, topics_info, shared or name
        except NotFound as error:
            is_own = not shared and topics_info["engine"].startswith("embedded")
            if error.code == "no_such_topic" and is_own and (node := shared_topics_node(cli.home)):
                error.hint = (
                    f"{error.hint}\nthis node has its own topics; use `shared:NAME` for a topic on {node}".lstrip()
                )
            raise


def _shared_name(name: str) -> str | None:
    """The topic in `shared:TOPIC`; None for other names."""
    try:
        return shared_name(name)
    except ValueError as error:
        raise Refused(f"cannot use {name!r} as a topic name", hint=str(error)) from None


def _own_name(cli: CliContext, name: str) -> str:
    """Strip `shared:` for commands that use only this node's topics. Refuses it if those are not the shared ones."""
    shared = _shared_name(name)
    if shared and (node := shared_topics_node(cli.home)):
        hint = f"run this command on {node}; nothing was changed"
        raise Refused(f"cannot use {name} with this command: this node has its own local topics", hint=hint)
    return shared or name


def _require_local_broker(topics_info: Topics, action: str) -> None:
    """Refuse an action that needs the broker's files if they are on another node."""
    if node := topics_info.get("node"):
        raise Refused(f"cannot {action} here: {node} stores the topics", hint=f"run this command on {node}")


@click.group()
def topic() -> None:
    """Manage topics, and produce or consume records."""


@declare(role="viewer", recorded=None, is_privileged=True)
@topic.command()
@click.option("-a", "--all", "all_of_them", is_flag=True, help="Include internal topics.")
@output_options
@click.pass_obj
def ls(cli: CliContext, all_of_them: bool) -> None:
    """List topics."""
    with connected(cli.client()) as (cluster, topics_info):
        response = tables.list_topics(cluster, topics_info, all_of_them)
    cli.show(
        response,
        lambda data, display: tables.list_view(data, display, all_of_them),
        lambda data: [entry["name"] for entry in data["topics"]],
    )


@declare(role="viewer", recorded=None, is_privileged=True)
@topic.command()
@click.argument("name")
@output_options
@click.pass_obj
def describe(cli: CliContext, name: str) -> None:
    """Show a topic's partitions, settings and consumer groups."""
    with _connected_for(cli, name) as (cluster, topics_info, topic_name):
        response = tables.describe_topic(cluster, topics_info, topic_name)
    cli.show(response, tables.topic_view)


@declare(role="viewer", recorded=None, admin_parameters=("group", "converted"), is_privileged=True)
@topic.command()
@click.argument("name")
@click.option("-f", "--follow", is_flag=True, help="Follow new records.")
@click.option("-n", "--limit", type=click.IntRange(min=1), help="At most N records (default: 10; with --from: all).")
@click.option("--from", "start", metavar="WHERE", help="Begin at `earliest`, an offset, or a time: `10m`, `14:05`.")
@click.option("--until", metavar="WHERE", help="End before an offset or a time: `5m`, `14:30`.")
@click.option("--partition", type=click.IntRange(min=0), help="Only this partition.")
@click.option("--key", metavar="PATTERN", help="Only records whose key matches a pattern, such as `pump-*`.")
@click.option("--header", "headers", multiple=True, metavar="NAME=VALUE", help="Only records with this header.")
@click.option(
    "--where",
    metavar="TEST",
    help='Only records that match an expression, such as `value.level > 3 and headers.site == "north"`.',
)
@click.option("--group", help="Consume as a member of this group, starting at its committed offsets.")
@click.option("--converted", is_flag=True, help="Convert records to the topic's current schema version.")
@click.option("--raw", is_flag=True, help="Print only the raw values, one per line.")
@output_options
@click.pass_obj
def tail(cli: CliContext, /, name: str, **options: Any) -> None:
    """Print the newest records, or read from an offset or time.

    Times select records by their timestamps. A late record can be anywhere, so the topic is searched to its end.

    Records with an older schema version are printed as written. With --group or --converted, they are converted to the
    topic's current schema. A record that a stage of a deployed app has written is shown with its release.
    """
    with _connected_for(cli, name) as (cluster, topics_info, topic_name):
        show_records(cli, cluster, topic_name, RecordFilter(**options), topics_info=topics_info)


@declare(role="admin", recorded="by_command")
@topic.command()
@click.argument("name")
@click.argument("values", nargs=-1)
@click.option("-k", "--key", help="Record key.")
@click.option(
    "-K",
    "--key-separator",
    metavar="TEXT",
    help="Split each input into key and value, as in kcat: `-K :` parses `pump-1:8.5`. Use `\\t` for a tab.",
)
@click.option("--header", "headers", multiple=True, metavar="NAME=VALUE", help="Record header. Repeatable.")
@click.option("--partition", type=click.IntRange(min=0), help="Target partition (default: chosen by key).")
@click.option("--csv", "csv_file", type=click.File("rb"), metavar="FILE", help="Import a CSV file, or `-` for stdin.")
@csv_options
@home_option
@click.pass_obj
def produce(cli: CliContext, /, name: str, values: tuple[str, ...], **choice: Any) -> None:
    """Write records to a topic.

    Each of VALUES becomes one record. Without VALUES, reads one record per line from stdin. With --csv, each row
    becomes a JSON object, and nothing is written unless the whole file is valid.
    """
    options = CsvOptions(**{option: choice[option] for option in CsvOptions._fields})
    if not choice["csv_file"] and options != CsvOptions():
        raise Refused("cannot use CSV options without --csv", hint="add `--csv FILE`")
    if choice["csv_file"] and (values or choice["key_separator"]):
        raise Refused("cannot combine --csv with VALUES or --key-separator", hint="import one file at a time")
    if choice["key"] is not None and options.key_column:
        raise Refused("cannot combine --key with --key-column", hint="omit one of them")
    with _connected_for(cli, name) as (cluster, topics_info, topic_name):
        if choice["csv_file"]:
            import_csv(cli.client(), cluster, topic_name, options, choice, topics_info=topics_info, report=cli.message)
        else:
            write_records(cli, cluster, topic_name, values, choice, topics_info=topics_info)


@declare(role="viewer", recorded=None, is_privileged=True)
@topic.command()
@click.argument("groups", nargs=-1)
@click.option("--topic", "name", metavar="NAME", help="Only in this topic.")
@click.option(
    "--over",
    "over_s",
    type=click.FloatRange(0, 3600),
    default=2.0,
    show_default=True,
    metavar="SECONDS",
    help="Sample throughput for this long.",
)
@output_options
@click.pass_obj
def lag(cli: CliContext, groups: tuple[str, ...], name: str | None, over_s: float) -> None:
    """Show consumer group lag and the time to catch up.

    The estimate samples the throughput of GROUPS for a few seconds; `--over 0` skips it.
    """
    name = name and _own_name(cli, name)
    with connected(cli.client()) as (cluster, _):
        response = tables.lag_of_groups(cluster, groups, name, over_s)
    response["stages"] = []
    with suppress(Error):  # the broker responds even while the system process is unavailable
        stages = cli.client().at_once().fetch(Stages, "GET", "/v1/stages")["stages"]
        response["stages"] = tables.stage_targets(stages, groups, name)
    cli.show(response, tables.lag_view)


@declare(role="admin", recorded=None)
@topic.command()
@output_options
@click.pass_obj
def limits(cli: CliContext) -> None:
    """Show usage of the embedded broker's limits and quotas."""
    with connected(cli.client()) as (_, topics_info):
        _require_local_broker(topics_info, "show the limits of the broker")
        cli.show(limits_response(cli.home, topics_info), limits_view)


@declare(role="admin", recorded="by_api")
@topic.command()
@click.argument("name")
@output_options
@click.pass_obj
def ack(cli: CliContext, name: str) -> None:
    """Clear the incidents about missed or dropped records.

    NAME is the unit or topic that `hw status` shows with the incident. Run this on the node that reports it.
    """
    response = cli.client().fetch(AcknowledgedIncidents, "DELETE", "/v1/stages/incidents", stage=name)
    cli.show(response, lambda data, _: [f"acknowledged {pluralize(len(data['incidents']), 'incident')} of {name}"])


@declare(role="admin", recorded="by_command")
@topic.command()
@click.argument("group")
@click.argument("name")
@click.option("--yes", is_flag=True, help="Confirm the deletion. Without this option, nothing is deleted.")
@home_option
@click.pass_obj
def forget(cli: CliContext, group: str, name: str, yes: bool) -> None:
    """Delete a consumer group's offsets in a topic.

    Use this when a unit no longer reads the topic, so that its position stops holding back retention.
    """
    name = _own_name(cli, name)
    with connected(cli.client()) as (cluster, _):
        cli.message(forget_group(cluster, group, name, confirmed=yes))


@declare(role="operator", recorded="by_command")
@topic.command()
@click.argument("group")
@click.argument("name")
@click.option(
    "--to", "target", required=True, metavar="WHERE", help="`earliest`, `latest`, an offset, or a time: `2h`."
)
@click.option("--yes", is_flag=True, help="Apply the change instead of previewing it.")
@output_options
@click.pass_obj
def reset(cli: CliContext, group: str, name: str, target: str, yes: bool) -> None:
    """Reset a consumer group's offsets.

    Stop the group's consumers first. Without --yes, this is a dry run.
    """
    name = _own_name(cli, name)
    with ExitStack() as stack:
        with as_platform():  # an operator may move offsets, but not start the broker
            cluster, _ = stack.enter_context(connected(cli.client()))
        position = parse_position(target, zone_of(cli.client()))
        response = reset_group(cluster, position, cli.client() if yes else None, group=group, name=name)
    cli.show(response, reset_view)
    if all(partition["from"] is None for partition in response["partitions"]):
        done = " and will start at these offsets" if yes else ""
        cli.message(f"{group} has not read {name} yet{done}; `hw topic lag` lists existing groups")
    if not yes:
        cli.message("nothing was changed; add --yes to reset the offsets")


@declare(role="operator", recorded="by_api")
@topic.command()
@click.argument("name")
@click.option("-n", "--limit", type=click.IntRange(min=1), help="Send at most N records.")
@click.option(
    "--every", "every_s", type=click.FloatRange(min=0), default=0.0, metavar="SECONDS", help="Delay between records."
)
@click.option("--all-readers", is_flag=True, help="Send the records to all consumer groups, not only the failed one.")
@click.option("--failed-reader", is_flag=True, expose_value=False, help="Send them only to that group (the default).")
@click.option("--overwrite", is_flag=True, help="Also send records that newer ones have superseded, or may have.")
@click.option(
    "--skip-undeliverable",
    is_flag=True,
    help="Discard dead letters that never reached the topic, came from a table, may be superseded, "
    "or whose stage has changed.",
)
@click.option("--discard", is_flag=True, help="Remove the dead letters from the backlog without sending any.")
@home_option
@click.pass_obj
def redrive(cli: CliContext, /, name: str, **options: Any) -> None:
    """Send dead-letter records back to the reader that failed on them."""
    path = f"/v1/dead-letters/{quote(_own_name(cli, name), safe='', errors=ANY_BYTES)}"
    response = cli.client().call("POST", path, options, timeout_s=REDRIVE_S_MAX)
    cli.message("\n".join([response["summary"], *response["warnings"]]))


@declare(role="admin", recorded="by_command")
@topic.command()
@click.argument("name")
@click.option("--yes", is_flag=True, help="Confirm the deletion. Without this option, nothing is deleted.")
@home_option
@click.pass_obj
def rm(cli: CliContext, name: str, yes: bool) -> None:
    """Delete a topic and all its records.

    A topic declared in the configuration can only be emptied.
    """
    name = _own_name(cli, name)
    with connected(cli.client()) as (cluster, topics_info):
        cli.message(remove(cluster, topics_info, name, confirmed=yes))


@declare(role="admin", recorded="by_command")
@topic.command()
@click.argument("name")
@click.option("--yes", is_flag=True, help="Confirm the deletion. Without this option, nothing is deleted.")
@home_option
@click.pass_obj
def empty(cli: CliContext, name: str, yes: bool) -> None:
    """Delete all records of a topic.

    Consumers continue with the next new record.
    """
    name = _own_name(cli, name)
    with connected(cli.client()) as (cluster, _):
        cli.message(empty_topic(cluster, name, confirmed=yes))


@declare(role="admin", recorded="by_command")
@topic.command()
@click.argument("name")
@click.option("--yes", is_flag=True, help="Apply the change instead of previewing it.")
@home_option
@click.pass_obj
def repair(cli: CliContext, name: str, yes: bool) -> None:
    """Discard corrupt or missing records to unblock consumers.

    Check for a backup first: discarded records cannot be restored.
    """
    name = _own_name(cli, name)
    with connected(cli.client()) as (cluster, topics_info):
        _require_local_broker(topics_info, f"repair {name}")
        repair_topic(cli, cluster, name, confirmed=yes)


@declare(role="admin", recorded="by_command")
@topic.command()
@click.argument("name")
@click.argument("copies", required=False, type=click.IntRange(min=1))
@home_option
@click.pass_obj
def replicas(cli: CliContext, name: str, copies: int | None) -> None:
    """Generate a plan to change a topic's replication factor.

    For external Kafka clusters. COPIES is the number of replicas. It defaults to the declared value, or else to 3,
    limited by the number of brokers. Execute the plan with kafka-reassign-partitions.
    """
    name = _own_name(cli, name)
    with connected(cli.client()) as (cluster, topics_info):
        print_plan(cli, cluster, topics_info, name=name, copies=copies)


@declare(role=None, recorded=None)
@topic.command()
@click.argument("name")
@click.argument("directory", type=click.Path(file_okay=False, path_type=Path))
@home_option
@click.pass_obj
def export(cli: CliContext, name: str, directory: Path) -> None:
    """Export a topic to DIRECTORY in Kafka's log format."""
    with _connected_for(cli, name) as (cluster, _, topic_name):
        write_files(cli.message, cluster, topic_name, directory)


@declare(role=None, recorded="by_command")
@topic.command("import")
@click.argument("directory", type=click.Path(exists=True, file_okay=False, path_type=Path))
@click.argument("name", required=False)
@home_option
@click.pass_obj
def import_(cli: CliContext, directory: Path, name: str | None) -> None:
    """Import an exported topic from DIRECTORY.

    Writes to the original topic, or to NAME, and creates it if necessary. The topic must not contain other records. To
    resume an interrupted import, run the command again.
    """
    name = name and _own_name(cli, name)
    with connected(cli.client()) as (cluster, topics_info):
        read_files(cli.message, cluster, directory, topic=name, embedded=not topics_info["engine"].startswith("kafka"))


@declare(role="admin", recorded="by_command", linux_feature="hosted Kafka")
@topic.command()
@click.argument("service")
@click.option("--force", is_flag=True, help="Migrate even if a feature of the embedded broker is in use.")
@click.option("--abort", is_flag=True, help="Give up an unfinished migration, and keep the embedded topics.")
@output_options
@click.pass_obj
def migrate(cli: CliContext, service: str, force: bool, abort: bool) -> None:
    """Move the cluster's topics to a replicated Kafka SERVICE.

    Run it on the node that stores the topics. They are unavailable during the copy, and services that use them restart
    afterwards. Offsets and positions are preserved. You can interrupt and repeat the command.
    """
    if abort:
        abort_migration(cli.client(), cli.message)
        cli.message("the migration was aborted; the topics remain embedded")
    else:
        result = migrate_topics(cli.client(), service, cli.message, force=force)
        cli.show(result, _migration_lines, lambda result: [result["service"]])


topic.add_command(history)
topic.add_command(load)
topic.add_command(correct)


def _migration_lines(result: Answer, _: object) -> list[str]:
    lines = [f"the cluster's topics are in {result['service']}"]
    if copied := result["copied"]:
        counts = ", ".join(f"{name}: {copied[name]:,}" for name in ("topics", "records", "groups"))
        lines.append(f"copied and verified in {copied['pause_s']:g} s ({counts})")
    if result["unconfirmed"]:
        lines.append(f"these nodes switch when they are connected: {', '.join(result['unconfirmed'])}")
    return lines
