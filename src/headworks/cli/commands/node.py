"""`hw node`: manages the nodes of a cluster.

Nodes are defined in `headworks/nodes/`. `system/cluster/membership.py` handles the requests.
"""

import os
import socket
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote

import click

from headworks.cli.context import CliContext, print_lines
from headworks.cli.declaration import declare
from headworks.cli.options import output_options, timeout
from headworks.cli.text import Display, columns
from headworks.client import ANY_BYTES, Client, find_home
from headworks.client.responses import (
    Assignments,
    AssignmentShape,
    Fleet,
    InventoryList,
    InvitationShape,
    NodeCopies,
    NodeList,
    NodeTopicsShape,
)
from headworks.client.waiting import retry_unavailable
from headworks.errors import Conflict, NotFound, Unavailable
from headworks.exit_codes import Exit
from headworks.foundation.control_characters import one_line
from headworks.foundation.sizes import pluralize
from headworks.operations.platform_start import EarlyBoot, rollback_on_failure, start, warn_if_outside_service
from headworks.operations.times import clock
lazy from headworks.cli.fleet_status import fleet_view
lazy from headworks.cli.node_inventory import ansible_inventory, inventory_view
lazy from headworks.nodes import former_membership, invitation, joining
lazy from headworks.nodes.identity import checked_name, host_and_port, usual_name
lazy from headworks.nodes.setup_files import files_to_send, own_setup
lazy from headworks.operations.machine.cloud_init import invite_with_user_data
lazy from headworks.operations.machine.new_machine import NewMachine

JOIN_TIMEOUT_S = 120.0
TOKEN_CHARS_MAX = 10_000
DRAIN_POLL_S = 0.3
EVERY_NODE_REASON = "it runs on every node"  # the reason for instances that no drain moves
STATE_COLOURS = {"up": "green", "down": "red", "unknown": "yellow"}


def _labels(_: click.Context, __: click.Parameter, values: tuple[str, ...]) -> dict[str, str]:
    """Parse labels such as `site=north`. An empty value, `site=`, removes the label."""
    labels = {}
    for text in values:
        name, equals, value = text.partition("=")
        if not name or not equals:
            raise click.BadParameter(f"invalid label {text!r}; use NAME=VALUE")
        labels[name] = value
    return labels


def settings[Function: Callable[..., Any]](function: Function) -> Function:
    """Add the options that configure a new node."""
    for option in (
        click.option(
            "--label",
            "labels",
            metavar="NAME=VALUE",
            multiple=True,
            callback=_labels,
            help="Node label for placement constraints. Repeatable.",
        ),
        click.option(
            "--listen",
            default="",
            metavar="[HOST:]PORT",
            help="Listen address, if different from --address (default: port 7443, or the next free port).",
        ),
        click.option(
            "--address",
            default="",
            metavar="HOST[:PORT]",
            help="Address advertised to other nodes (default: the machine's address).",
        ),
        click.option("--node", default="", metavar="NAME", help="Node name (default: the hostname)."),
    ):
        function = option(function)
    return function


@click.group()
def node() -> None:
    """Create a cluster and manage its nodes."""


@declare(role="admin", recorded="by_api", linux_feature="clusters")
@node.command()
@settings
@click.option("--edge", is_flag=True, help="Invite an edge node, which can use only what its units declare.")
@click.option("--cloud-init", is_flag=True, help="Print user data with which a new VM installs Headworks and joins.")
@click.option(
    "--setup",
    type=click.Path(path_type=Path, resolve_path=True),
    metavar="DIRECTORY",
    help="With --cloud-init: the directory with the boot.sh, wheels and debs that the VM downloads from this node "
    "(default: the files that provisioned this machine).",
)
@output_options
@click.pass_obj
def invite(cli: CliContext, /, cloud_init: bool, setup: Path | None, **options: Any) -> None:
    """Create a join token for a new node.

    Prints a `hw node join` command to run on the other machine, where Headworks must be installed. The token is
    single-use and expires after an hour. The first invitation makes this machine the first node, from which the other
    nodes receive cluster updates. The options apply to this node.
    """
    if cloud_init:
        response = invite_with_user_data(cli.client(), options, setup, JOIN_TIMEOUT_S)
    elif setup:
        raise click.UsageError("--setup requires --cloud-init")
    else:
        response = cli.client().call("POST", "/v1/nodes/invitations", options, timeout_s=JOIN_TIMEOUT_S)
    if not cli.is_person:
        cli.show(response, lambda *_: [], lambda data: [data["word"]])
    else:
        print_lines(response["user_data" if cloud_init else "command"].splitlines())  # wrapping would break both
        address = response["address"].replace(" ", " or ")
        action = "start one machine with this user data" if cloud_init else "run this command on the other machine"
        text = f"{action} within an hour; it must be able to reach {response['node']} at {address}"
        cli.message(f"{text} (change this with --address)", "dim")


@declare(role=None, recorded="by_command", linux_feature="clusters")
@node.command()
@click.argument("host", metavar="[USER@]HOST")
@settings
@click.option("--edge", is_flag=True, help="Add an edge node, which can use only what its units declare.")
@click.option("--ssh", default="ssh", metavar="COMMAND", help="SSH command, such as `ssh -p 2222 -i KEY`.")
@click.option("--hw", default="", metavar="COMMAND", help="Headworks command on the remote machine (default: hw).")
@click.option(
    "--setup",
    type=click.Path(path_type=Path),
    metavar="PATH",
    help="Provision a bare server with this bundle, or with the boot.sh, wheels and debs in this directory (default: "
    "the files that provisioned this machine, if any).",
)
@output_options
@click.pass_obj
def add(cli: CliContext, /, host: str, **given: Any) -> None:
    """Add a machine to the cluster over SSH.

    Runs `hw node join` on the remote machine using your SSH client. If this machine was set up by boot.sh, the remote
    machine is set up the same way, using sudo; otherwise Headworks must already be installed there. The join token
    never appears on a command line. The options apply to the new node.
    """
    if given["hw"] and given["setup"]:
        raise click.UsageError("--hw and --setup are mutually exclusive; use --hw if Headworks is already installed")
    cli.stays_root = True  # the platform's user has no SSH keys
    client, options = cli.client(), _options(given)
    client.call("GET", "/v1/nodes")  # if the platform is down, fail before ssh prompts for a password

    def invite() -> str:
        return str(
            client.fetch(
                InvitationShape,
                "POST",
                "/v1/nodes/invitations",
                {"edge": given["edge"]},
                timeout_s=JOIN_TIMEOUT_S,
            )["word"]
        )

    machine, code = NewMachine(given["ssh"], host, invite), 0
    if directory := given["setup"] or (None if given["hw"] else own_setup()):
        code = machine.set_up(files_to_send(directory), options)
    else:
        joined = machine.join(given["hw"] or "hw", options)
        name = next(entry["name"] for entry in joined["nodes"] if entry["here"])
        cli.message(f"{name} joined the cluster; run `hw install-service` on it to start it at boot")
        if joined["warning"]:
            cli.message(f"the node is not yet visible to the cluster: {joined['warning']}; retrying", "yellow")
    cli.show(client.fetch(NodeList, "GET", "/v1/nodes"), _table, _names)
    if code:
        raise click.exceptions.Exit(code)


def _options(options: dict[str, Any]) -> list[str]:
    """Validate the `settings` options and return them as arguments. boot.sh needs the address first."""
    host_and_port(options["address"]), host_and_port(options["listen"])
    if options["node"]:
        checked_name(options["node"])
    named = [word for name in ("address", "listen", "node") if options[name] for word in (f"--{name}", options[name])]
    return [*named, *(word for name, value in options["labels"].items() for word in ("--label", f"{name}={value}"))]


@declare(role="admin", recorded="by_api", linux_feature="clusters")
@node.command()
@click.argument("word", metavar="TOKEN")
@settings
@output_options
@click.pass_obj
def join(cli: CliContext, /, word: str, **options: Any) -> None:
    """Join this machine to a cluster.

    TOKEN is the join token printed by `hw node invite` on the first node. Pass `-` to read it from stdin, which hides
    it from other users. The platform starts on this machine with no local units. The options apply to this node.

    To run several nodes on one machine, give each a name with --node NAME. Each has its own home directory; select one
    with `hw --node NAME` or HEADWORKS_NODE.
    """
    cli.may_start = True
    word = sys.stdin.readline(TOKEN_CHARS_MAX).strip() if word == "-" else word
    invited = joining.located(invitation.read(word))
    host_and_port(options["address"]), host_and_port(options["listen"])  # validate before anything starts
    options["node"] = options["node"] or os.environ.get("HEADWORKS_NODE", "")
    name = checked_name(options["node"] or usual_name())
    if not cli.home_given and not os.environ.get("HEADWORKS_HOME"):
        cli.home_given = str(find_home.home_for_node(invited.platform, name if options["node"] else ""))
    joining.check_home(cli.home, invited)
    name = options["node"] or former_membership.load(cli.home).node or name
    joining.request_join(invited, joining.authority_of(invited), name=name, check=True)
    early = EarlyBoot.begin(cli.home)
    with rollback_on_failure(cli.home, early):
        if early is not None:
            early.join()
        client = cli.client().at_once()
        start(client)
        response = client.fetch(
            NodeList, "POST", "/v1/nodes/membership", {**options, "word": word}, timeout_s=JOIN_TIMEOUT_S
        )
    cli.show(response, _table, _names)
    if cli.is_person:
        hw = find_home.command(cli.home)
        cli.message(f"{name} joined {invited.platform}; list units with `{hw} ps`, stop the node with `{hw} down`")
    warn_if_outside_service(cli.message, cli.home)
    if response["warning"]:
        cli.message(f"the node is not yet visible to the cluster: {response['warning']}; retrying", "yellow")


@declare(role="admin", recorded=None, linux_feature="clusters")
@node.command()
@click.argument("name", required=False)
@output_options
@click.pass_obj
def show(cli: CliContext, name: str | None) -> None:
    """Show a node's hardware, OS and capabilities.

    Defaults to this machine, which need not be part of a cluster. The name `every` shows all nodes, and exits with
    status 69 if any of them does not respond.
    """
    client = cli.client()
    if name == socket.gethostname() and not client.fetch(NodeList, "GET", "/v1/nodes")["nodes"]:
        name = None
    response = client.fetch(InventoryList, "GET", "/v1/inventory", node=name, timeout_s=JOIN_TIMEOUT_S)
    cli.show(response, inventory_view, _names)
    if response.get("unreachable"):
        raise click.exceptions.Exit(Exit.UNREACHABLE)


@declare(role="admin", recorded=None, linux_feature="clusters")
@node.command()
@output_options
@click.pass_obj
def status(cli: CliContext) -> None:
    """Show each node's releases, last contact and backlog.

    No node is contacted, so offline nodes are included with their last reported state.
    """
    response = cli.client().fetch(Fleet, "GET", "/v1/fleet")
    cli.show(response, fleet_view, _names)
    _warn(cli, response)


@declare(role="viewer", recorded=None, linux_feature="clusters")
@node.command()
@click.option("--ansible", is_flag=True, help="Print an Ansible inventory in YAML, with a group for each label.")
@output_options
@click.pass_obj
def ls(cli: CliContext, ansible: bool) -> None:
    """List the nodes of the cluster and their status."""
    if ansible and not cli.is_person:
        raise click.UsageError("--ansible cannot be combined with another output format")
    response = cli.client().fetch(NodeList, "GET", "/v1/nodes")
    if ansible:
        if response["warning"] and not response["nodes"]:
            raise Unavailable(f"cannot list the nodes: {response['warning']}")
        print_lines(ansible_inventory(response["nodes"]))
        _warn(cli, response)
        return
    cli.show(response, _table, _names)
    if cli.is_person and not response["nodes"] and not response["warning"]:
        cli.message("this platform has a single node; run `hw node invite` to add another")
    if cli.is_person and response["store"] and not response["warning"]:
        cli.message(f"the cluster store is at {response['store']}", "dim")
    if cli.is_person and response.get("topics") and len(response["nodes"]) > 1:
        cli.message(f"{response['topics']} stores the topics", "dim")
    _warn(cli, response)


@declare(role="admin", recorded="by_api", linux_feature="clusters")
@node.command()
@click.argument("name")
@click.option(
    "--force",
    is_flag=True,
    help="Remove the node even if it has the topics, the only copy of other data or a backlog, or if a quorum needs "
    "it. For the local node, leave even if the first node is unreachable.",
)
@output_options
@click.pass_obj
def rm(cli: CliContext, name: str, force: bool) -> None:
    """Remove a node from the cluster.

    The remaining nodes reject its connections. Its units keep running until you run `hw down` on that node.
    """
    response = cli.client().fetch(NodeList, "DELETE", _path(name), force=1 if force else None, timeout_s=JOIN_TIMEOUT_S)
    cli.show(response, _table, _names)
    _warn(cli, response)
    if cli.is_person:
        cli.message(f"the change history of {name} remains only in its home and its backups", "dim")


@declare(role="admin", recorded="by_api", linux_feature="clusters")
@node.command()
@click.argument("name")
@click.argument("labels", nargs=-1, required=True, metavar="LABEL=VALUE...", callback=_labels)
@output_options
@click.pass_obj
def label(cli: CliContext, name: str, labels: dict[str, str]) -> None:
    """Set node labels for placement constraints.

    `LABEL=` removes a label.
    """
    cli.show(cli.client().fetch(NodeList, "PUT", f"{_path(name)}/labels", {"labels": labels}), _table, _names)


@declare(role="admin", recorded="by_api", linux_feature="clusters")
@node.command()
@click.argument("address", default="", metavar="[HOST[:PORT]]")
@click.option(
    "--listen", default="", metavar="[HOST:]PORT", help="Listen address, if different from the advertised address."
)
@click.option("--first", default="", metavar="HOST:PORT", help="New address of the first node.")
@output_options
@click.pass_obj
def address(cli: CliContext, /, **options: str) -> None:
    """Change the address of this node or the first node.

    This node's new address is propagated to the cluster. Use `--first` if the first node's address changed while this
    node was offline.
    """
    if not any(options.values()):
        raise click.UsageError("specify an address, --listen or --first")
    cli.show(
        cli.client().fetch(NodeList, "PUT", "/v1/nodes/address", options, timeout_s=JOIN_TIMEOUT_S), _table, _names
    )


@declare(role="admin", recorded="by_api", linux_feature="clusters")
@node.command()
@click.argument("name")
@click.argument("copy", metavar="[ID]", required=False)
@output_options
@click.pass_obj
def choose(cli: CliContext, name: str, copy: str | None) -> None:
    """Choose between the clones of an edge node.

    Without an ID, list the machines that claim to be the node. `hw status` on a waiting machine prints its ID. The
    machines that you do not choose keep their units and records, but deliver nothing.
    """
    method, body = ("PUT", {"chosen": copy}) if copy else ("GET", None)
    response = cli.client().fetch(NodeCopies, method, f"{_path(name)}/copies", body)
    cli.show(response, _copies_view, lambda data: [entry["id"] for entry in data["copies"]])


def _copies_view(response: NodeCopies, display: Display) -> list[str]:
    rows = [
        [entry["id"], entry["state"], one_line(entry["host"]), clock(entry["started_at"], now=display.now)]
        for entry in response["copies"]
    ]
    return columns(["ID", "STATE", "HOST", "STARTED"], rows, display) if rows else [f"{response['node']} is down"]


def _path(name: str, kind: str = "nodes") -> str:
    """The API path of a node or, with `kind="shares"`, of its assignment."""
    if not name:
        raise NotFound("cannot find the node: the name is empty", hint="run `hw node ls` to list nodes")
    return f"/v1/{kind}/{quote(name, safe='', errors=ANY_BYTES)}"


@declare(role="admin", recorded="by_api", linux_feature="clusters")
@node.command()
@click.argument("name")
@click.option("--end", "ends", is_flag=True, help="End the drain and allow instances on the node again.")
@click.option("--force", is_flag=True, help="Drain the node even if the quorum of a replicated service needs it.")
@timeout
@output_options
@click.pass_obj
def drain(cli: CliContext, name: str, ends: bool, force: bool, timeout_s: float | None) -> None:
    """Move instances off a node for maintenance.

    The primary of a replicated database moves first. Each app instance is stopped once its replacement on another node
    is ready, and no new instances are placed on the node. The command waits for the old processes to exit. If an
    instance cannot be moved, it keeps running and the command reports the reason and exits with status 5. Units in the
    node's own platform.yaml keep running.
    """
    client = cli.client()
    response = client.call(
        "PUT", _path(name, "shares"), {"draining": not ends}, force=1 if force else None, timeout_s=JOIN_TIMEOUT_S
    )
    if ends:
        cli.show(response, lambda *_: [f"{name} accepts instances again"], lambda _: [name])
        return
    for service in response.get("handed_over", ()):
        cli.message(f"moved the leader of {service} to another node")
    assignment = _until_empty(cli, client, name, timeout_s)
    cli.show(
        {"schema": "hw.share/1", **assignment},
        lambda _, display: _remaining_lines(assignment, display),
        lambda _: [name],
    )
    if retry_unavailable(client, lambda: client.fetch(NodeList, "GET", "/v1/nodes")).get("topics") == name:
        cli.message(f"{name} still stores the topics, which are unavailable to all nodes while it is down", "yellow")
    if assignment["refuses"] or any(reason != EVERY_NODE_REASON for reason in assignment["instances"].values()):
        raise click.exceptions.Exit(Exit.NO_PLACE)


def _until_empty(cli: CliContext, client: Client, name: str, timeout_s: float | None) -> AssignmentShape:
    """Wait until no instance is moving or stopping, and return the assignment. Exits with 124 after `timeout_s`."""
    deadline, reported = None if timeout_s is None else time.monotonic() + timeout_s, set[str]()
    has_started = False
    while True:
        shares = retry_unavailable(client, lambda: client.fetch(Assignments, "GET", "/v1/shares"))["shares"]
        assignment = next((entry for entry in shares if entry["node"] == name and entry["draining"]), None)
        if has_started and assignment is None:
            raise Conflict(
                f"cannot drain {name}: the drain was cancelled or the node was removed",
                hint="check the node with `hw node ls`",
            )
        has_started, pending = assignment is not None, _drain_progress(assignment) if assignment else []
        if assignment and pending is None:
            return assignment
        for text in pending or ():
            if text not in reported:
                cli.message(text)
                reported.add(text)
        if deadline is not None and time.monotonic() > deadline:
            cli.message(
                f"timed out after {timeout_s:g} s; the drain continues, run `hw node drain {name}` to keep waiting"
            )
            raise click.exceptions.Exit(Exit.TIMEOUT)
        time.sleep(DRAIN_POLL_S)


def _drain_progress(assignment: AssignmentShape) -> list[str] | None:
    """Progress lines for the instances that a drain is waiting for; None once it has finished."""
    if leaving := sorted(instance for instance, reason in assignment["instances"].items() if not reason):
        return [f"{instance} is moving to another node" for instance in leaving]
    if not assignment["up"] or assignment["refuses"] or (assignment["taken"] and not assignment["ending"]):
        return None
    return [f"{instance} is stopping on {assignment['node']}" for instance in assignment["ending"]]


def _remaining_lines(assignment: AssignmentShape, _: Display) -> list[str]:
    """The instances that remain on a drained node, with the reasons."""
    name, remaining = assignment["node"], assignment["instances"]
    reasons = [f"  {instance}: {reason}" for instance, reason in remaining.items()]
    if assignment["refuses"]:
        text = f"{name} is ignoring the cluster store and keeps its current units: {assignment['refuses']}"
        return [f"{text}; run `hw node accept {name}` to accept the store"]
    if not assignment["up"]:
        return [f"{name} is drained but unreachable; its units may still be running", *reasons]
    if assignment["own"]:
        reasons.append(
            f"  {pluralize(assignment['own'], 'local service')}: run `hw down` on the node to stop all units"
        )
    return [f"{name} is drained, except for" if reasons else f"{name} is empty", *reasons]


@declare(role="admin", recorded="by_api", linux_feature="clusters")
@node.command()
@click.argument("name", required=False)
@output_options
@click.pass_obj
def accept(cli: CliContext, name: str | None) -> None:
    """Accept a replaced or restored cluster store.

    If the cluster store is replaced or reverts to an older revision, a node stops following it and keeps its current
    units running; `hw node ls` reports this. This command makes the node adopt the store's current state, which may
    stop or start units or revert to earlier releases. Defaults to this node.
    """
    client = cli.client()
    here = next(
        (entry["name"] for entry in client.fetch(NodeList, "GET", "/v1/nodes")["nodes"] if entry["here"]), "this"
    )
    response = client.fetch(
        AssignmentShape, "POST", f"/v1/shares/{quote(name or here, safe='', errors=ANY_BYTES)}/accepted"
    )
    cli.show(response, lambda data, _: [f"{data['node']} follows the cluster store"], lambda data: [data["node"]])


@declare(role="admin", recorded="by_api", linux_feature="clusters")
@node.command()
@click.argument("use", required=False, type=click.Choice(["own", "shared", "here"]), metavar="[own|shared|here]")
@click.option("--yes", is_flag=True, help="Proceed even if existing records are left behind.")
@output_options
@click.pass_obj
def topics(cli: CliContext, use: str | None, yes: bool) -> None:
    """Show or choose which node stores the topics.

    One node stores the cluster's embedded topics. `own` gives this node local topics that stay available while it is
    disconnected. `shared` switches it back to the cluster's topics. `here` makes it store the cluster's topics, also
    after `hw topic migrate`. Records are never copied or deleted.
    """
    client, path = cli.client(), "/v1/nodes/topics"
    response = before = client.fetch(NodeTopicsShape, "GET", path)
    if use is not None:
        response = client.fetch(NodeTopicsShape, "PUT", path, {"use": use, "yes": yes}, timeout_s=JOIN_TIMEOUT_S)
    cli.show(response, _topics_view, lambda data: [data["node"]])
    if (response["node"], response["role"]) != (before["node"], before["role"]):
        where = " --node every" * (use == "here")
        cli.message(f"run `hw restart --all{where}` to switch running programs to these topics")
    if response["trouble"]:
        cli.message(response["trouble"], "yellow")


def _topics_view(response: NodeTopicsShape, _: Display) -> list[str]:
    """A summary of `hw.node-topics/1`."""
    node, here = response["node"], response["here"]
    lines = [f"{node} stores the topics" if node else "topics will be stored on whichever node needs them first"]
    lines += [f"{name} has its own local topics" for name in response["own"]]
    if response.get("service"):
        return [f"the service {response['service']} stores the topics", *lines[1:]]
    if response["role"] == "uses" and node:
        lines.append(f"{here} uses the topics on {node}")
    if response["role"] == "own":
        lines.append(
            "  run `hw node topics shared` to use the cluster's topics, or `hw node topics here` to share those "
            f"on {here}"
        )
    if response["unused"]:
        names = ", ".join(response["unused"])
        lines.append(f"  local records of {names} remain on disk; run `hw node topics own` to use them again")
    return lines


def _warn(cli: CliContext, response: NodeList | Fleet) -> None:
    if response["warning"]:
        cli.message(response["warning"], "yellow")
    for node in response["nodes"]:
        if reason := node.get("refuses"):
            text = f"{node['name']} is ignoring the cluster store and keeps its current units: {reason}"
            cli.message(f"{text}; run `hw node accept {node['name']}` to accept the store", "yellow")


def _names(response: NodeList | InventoryList | Fleet) -> list[str]:
    return [node["name"] for node in response["nodes"]]


def _table(response: NodeList, display: Display) -> list[str]:
    """`hw.nodes/1` as a table."""
    rows = []
    for node in response["nodes"]:
        flags = ("first", node["first"]), ("this node", node["here"]), ("drained", node["draining"])
        notes = [text for text, applies in flags if applies]
        state = display.paint(node["state"], STATE_COLOURS.get(node["state"], ""))
        if node["state"] == "down":
            state += f" since {clock(node['since_at'], now=display.now)}"
        labels = " ".join(f"{name}={value}" for name, value in sorted(node["labels"].items()))
        units = "" if node["units"] is None else str(node["units"])
        rows.append([node["name"], node["address"], state, ", ".join(notes), node["version"], units, labels])
    return columns(["NODE", "ADDRESS", "STATE", "", "VERSION", "UNITS", "LABELS"], rows, display) if rows else []
