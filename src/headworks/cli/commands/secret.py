"""`hw secret`: sets, lists, rotates and removes secrets. Read next: `system/secrets/distribution.py`."""

import sys
import time
from typing import Any, cast

import click
import msgspec

from headworks.cli.commands.renew_certificate import renew
from headworks.cli.commands.units import request_lines
from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import home_option, output_options, timeout
from headworks.cli.progress import until_closed
from headworks.cli.text import Display, columns
from headworks.client import CHANGE_S, Answer
from headworks.client.changes import record_change
from headworks.client.find_home import is_running
from headworks.client.responses import SecretChange, SecretCopies, SecretEntry, SecretList
from headworks.config.reading.text_files import FILE_BYTES_MAX
from headworks.config.secret_files import SecretFiles, check_name, check_value, random_value
from headworks.config.secret_input import INPUT_BYTES_MAX, parse_secrets
from headworks.errors import Denied, Error, NotFound, Refused
from headworks.exit_codes import Exit
from headworks.home import Layout
from headworks.model.access import secrets
from headworks.model.access.secrets import RESTART_PHASES, next_version, status_of
from headworks.model.limits import NODE_NAME
from headworks.model.offsite import TASK
from headworks.names import EVERY
from headworks.native.private_directories import make_private_directory
from headworks.operations.applied_files import note_states
from headworks.operations.platform_start import home_mode
lazy from headworks.operations.offsite.keys import add_key

TERMINAL_LINE_BYTES_MAX = 4095  # Linux discards the rest of a longer line
_local = click.option("--local", is_flag=True, help="Change only this node's copy, and do not share it.")
_node = click.option("--node", metavar="NAME", help="Like --local, but for the named node, which must be online.")
_force = click.option("--force", is_flag=True, help="Include copies that were created separately on other nodes.")
_no_restart = click.option("--no-restart", is_flag=True, help="Let units use the old value until their next start.")


@click.group()
def secret() -> None:
    """Set, list, rotate and remove secrets.

    Units refer to a secret as `${secret:NAME}`. In a cluster, it is copied to the nodes that need it; a change exits
    with status 3 if a node has not confirmed it.
    """


secret.add_command(renew)


@declare(role="deployer", in_app=True, recorded="by_api", reads_stdin=True)
@secret.command("set", context_settings={"allow_extra_args": True})
@click.argument("name")
@click.option("--generate", is_flag=True, help="Use a random value.")
@_local
@_node
@click.option("--queue", is_flag=True, help="With --node: if that edge node is offline, deliver it later, encrypted.")
@_force
@_no_restart
@timeout
@output_options
@click.pass_obj
def set_secret(cli: CliContext, /, name: str, generate: bool, **options: Any) -> None:
    """Set a secret from stdin or a prompt.

    Services that use it are restarted, and `on-apply` tasks run again.
    """
    check_name(name)
    if click.get_current_context().args:
        hint = f"run `hw secret set {name}` and enter the value, or pass it on stdin"
        raise Refused("cannot take the value from an argument: other users could see it", hint=hint)
    if options["queue"] and (options["no_restart"] or not options["node"]):
        raise Refused("`--queue` requires `--node`, and cannot be combined with `--no-restart`")
    _set(cli, name, random_value() if generate else _read_value(name), **options)


@declare(role="admin", recorded="by_command")
@secret.command()
@click.argument("name")
@_force
@_no_restart
@timeout
@output_options
@click.pass_obj
def rotate(cli: CliContext, /, name: str, **options: Any) -> None:
    """Give a generated secret a new random value.

    Services that use it are restarted, and `on-apply` tasks run again. A local secret stays local.
    """
    files = SecretFiles(cli.home)
    files.check_rotatable(name)
    _set(cli, name, random_value(), local=files.copy(name).version is None, **options)


@declare(role="deployer", in_app=True, recorded="by_api", reads_stdin=True)
@secret.command()
@_force
@timeout
@output_options
@click.pass_obj
def sync(cli: CliContext, force: bool, timeout_s: float | None) -> None:
    """Set the secrets of a JSON object on stdin, if they differ.

    The users of changed secrets are restarted once, after all values are set. Other secrets are left alone. If the
    command fails, running it again completes the restarts.
    """
    if sys.stdin.isatty():
        raise Refused("cannot read secrets from a terminal", hint="run `hw secret sync < secrets.json`")
    values, files = parse_secrets(sys.stdin.buffer.read(INPUT_BYTES_MAX + 1)), SecretFiles(cli.home)
    unchanged = {name for name in _settled_names(cli) & values.keys() if files.is_in_effect(name, values[name])}
    changes, affected = list[SecretChange](), dict[str, int]()
    make_private_directory(cli.home, home_mode())
    try:
        for name in sorted(values.keys() - unchanged):
            files.set_unapplied(name, True)
            try:
                changes.append(_store(cli, name, values[name], local=False, force=force, restart=True))
            except Denied:
                files.set_unapplied(name, False)
                raise
            affected |= changes[-1]["affected"]
        if affected:
            _restart(cli, affected, timeout_s)
    except BaseException:
        if names := ", ".join(change["name"] for change in changes):
            cli.message(f"set {names}, but not all units use the new values yet; repeat this command", "red")
        raise
    for change in changes:
        files.set_unapplied(change["name"], False)
        _warn_of_pending(cli, change)
    changed = [change["name"] for change in changes]
    response: Answer = {"schema": "hw.secret-sync/1", "changed": changed, "unchanged": sorted(unchanged)}
    lines = [*(f"set secret {name}" for name in changed), f"{len(changed)} changed, {len(unchanged)} unchanged"]
    cli.show(response, lambda *_: lines, lambda _: changed)
    if any(change["pending"] for change in changes):
        raise click.exceptions.Exit(Exit.UNMET)


def _uses_api(cli: CliContext) -> bool:
    """Only the API checks to which app a secret belongs."""
    return cli.is_restricted or is_running(cli.home)


def _settled_names(cli: CliContext) -> set[str]:
    """The secrets that the caller may list, and on which the reachable nodes agree."""
    if not _uses_api(cli):
        return SecretFiles(cli.home).names()
    entries = cli.client().fetch(SecretList, "GET", "/v1/secrets", timeout_s=CHANGE_S)["secrets"]
    unsettled = {entry["name"] for entry in entries if entry["status"] not in ("shared", "local")}
    return {entry["name"] for entry in entries} - unsettled


@declare(role="deployer", in_app=True, recorded=None)
@secret.command()
@output_options
@click.pass_obj
def ls(cli: CliContext) -> None:
    """List secrets and their users, without values.

    Exits with status 3 if a server is unreachable, or a node has an outdated or conflicting copy.
    """
    if _uses_api(cli):
        response = cli.client().fetch(SecretList, "GET", "/v1/secrets", timeout_s=CHANGE_S)
    else:
        cli.message("the platform is not running, so users and other nodes are not shown", "yellow")
        files = SecretFiles(cli.home)
        entries: list[SecretEntry] = [
            {"name": name, "node": "", "status": status_of(copy, []), "used_by": []}
            for name in sorted(files.names())
            if (copy := files.copy(name)).exists
        ]
        response = {"schema": "hw.secrets/1", "secrets": entries, "unreachable": []}
    cli.show(response, _table, lambda data: dict.fromkeys(entry["name"] for entry in data["secrets"]))
    is_incomplete = any(not node.get("edge") for node in response["unreachable"])
    if is_incomplete or any(entry["status"] in ("outdated", "conflict") for entry in response["secrets"]):
        raise click.exceptions.Exit(Exit.UNMET)


@declare(role="deployer", in_app=True, recorded="by_api")
@secret.command()
@click.argument("name")
@_local
@_node
@_force
@output_options
@click.pass_obj
def rm(cli: CliContext, name: str, local: bool, force: bool, node: str | None) -> None:
    """Remove a secret that is not in use."""
    check_name(name)
    flags = {"local": 1 if local else None, "force": 1 if force else None} if node is None else {}
    _report(cli, "removed", cli.client().fetch(SecretChange, "DELETE", _path(name, node), timeout_s=CHANGE_S, **flags))


@declare(role="admin", recorded="by_command")
@secret.command()
@click.argument("name")
@home_option
@click.pass_obj
def pull(cli: CliContext, name: str) -> None:
    """Copy a shared secret to this node.

    Use this before referring to it in this node's platform.yaml. Apps get their secrets automatically.
    """
    check_name(name)
    copy = cli.client().fetch(SecretCopies, "POST", "/v1/secrets", {"names": [name]}, timeout_s=CHANGE_S)["copies"][
        name
    ]
    if not copy.get("exists"):
        message = f"cannot pull the secret {name}: no reachable node shares it, or their copies conflict"
        raise NotFound(message, hint="see `hw secret ls`")
    if not copy.get("version"):
        hint = f"run `hw secret set {name}` to use one value on all nodes"
        raise Refused(f"cannot pull the secret {name}: this node has a local secret with that name", hint=hint)
    cli.message(f"secret {name} is available on this node")


def _path(name: str, node: str | None) -> str:
    if node is None:
        return f"/v1/secrets/{name}"
    if node == EVERY or not NODE_NAME.fullmatch(node):
        raise Refused(f"cannot use --node {node!r}", hint="name one node, or omit --node to change all nodes")
    return f"/v1/secrets/{name}/nodes/{node}"


def _read_value(name: str) -> str:
    if not sys.stdin.isatty():
        return sys.stdin.buffer.read(FILE_BYTES_MAX + 1).decode(errors="surrogateescape")
    value: str = click.prompt(f"Value of {name}", hide_input=True, confirmation_prompt=True, err=True)
    if len(value.encode(errors="replace")) >= TERMINAL_LINE_BYTES_MAX:
        raise Refused("cannot read such a long value from a terminal", hint=f"run `hw secret set {name} < FILE`")
    return value


def _set(
    cli: CliContext,
    name: str,
    value: str,
    *,
    local: bool,
    force: bool,
    no_restart: bool,
    timeout_s: float | None,
    node: str | None = None,
    queue: bool = False,
) -> None:
    change = _store(cli, name, value, node, local=local, force=force, restart=not no_restart, queue=queue)
    if change["affected"] and no_restart:
        cli.message("running units keep the old value until they restart", "yellow")
    elif change["affected"]:
        try:
            _restart(cli, change["affected"], timeout_s)
        except BaseException:
            _warn_of_pending(cli, change)
            cli.message(f"secret {name} is set, but not all units use it yet; see `hw secret ls` for its users", "red")
            raise
    _report(cli, "set", change)


def _store(
    cli: CliContext,
    name: str,
    value: str,
    node: str | None = None,
    *,
    local: bool,
    force: bool,
    restart: bool,
    queue: bool = False,
) -> SecretChange:
    check_value(name, value)
    is_backup_key = node is None and not cli.is_restricted and _add_backup_key(cli, name, value)
    if node is not None or _uses_api(cli):
        body = {"value": value, "local": local, "force": force, "restart": restart} | ({"queue": True} if queue else {})
        change = cli.client().fetch(SecretChange, "PUT", _path(name, node), body, timeout_s=CHANGE_S)
    else:
        change = _set_while_stopped(cli, name, value, local=local, restart=restart)
    if is_backup_key:
        cli.message("the repository has the new key; run `hw backup --kit`, and replace your stored kit")
    return change


def _add_backup_key(cli: CliContext, name: str, value: str) -> bool:
    """If the secret is the key of the off-site backups, let the new value open them first. Returns whether it is."""
    if not (cli.home / Layout.SERVICE_PINS / f"{TASK}.json").exists():
        return False
    try:
        return add_key(cli.home.absolute(), name, value, cli.message)
    except Error as error:
        error.message = f"cannot change {name}, the key of the off-site backups: {error.message}"
        error.hint = "; ".join(filter(None, ("the secret is unchanged", error.hint)))
        raise


def _set_while_stopped(cli: CliContext, name: str, value: str, *, local: bool, restart: bool) -> SecretChange:
    """A platform may need the secret in order to start."""
    make_private_directory(cli.home, home_mode())
    files = SecretFiles(cli.home)
    version = next_version([files.copy(name)], time.time(), files.new_lineage())
    files.write(name, value, None if local else msgspec.structs.replace(version, restart=restart))
    record_change(cli.home, "secret set", [name])
    has_peers = not local and (cli.home / Layout.NODE_IDENTITY).exists()
    pending = {EVERY: "cannot contact other nodes: this node is not running"} if has_peers else {}
    return cast(SecretChange, msgspec.structs.asdict(secrets.SecretChange(name, not local, [], pending)))


def _restart(cli: CliContext, affected: dict[str, int], timeout_s: float | None) -> None:
    client = cli.client()
    for phase, verb in enumerate(RESTART_PHASES):
        if targets := [instance for instance in affected if affected[instance] == phase]:
            request = until_closed(cli, client, client.ask(verb, targets), timeout_s=timeout_s)
            if request["status"] == "failed":
                hint = f"see `hw logs`; after fixing the cause, use `hw {verb}` or repeat this command"
                raise Error(f"cannot apply the new value: {request['result']}", hint=hint)
            cli.message("\n".join(request_lines(request, cli.display(sys.stderr))))
    note_states(cli.home)


def _report(cli: CliContext, verb: str, change: SecretChange) -> None:
    nodes = f" on {', '.join(change['nodes'])}{'' if change['shared'] else ' only'}" if change["nodes"] else ""
    cli.show(change, lambda *_: [f"{verb} secret {change['name']}{nodes}"], lambda _: [change["name"]])
    if offline := ", ".join(change.get("offline", ())):
        cli.message(f"not changed yet on offline edge nodes, which catch up when they reconnect: {offline}", "yellow")
    if change["pending"]:
        _warn_of_pending(cli, change)
        raise click.exceptions.Exit(Exit.UNMET)


def _warn_of_pending(cli: CliContext, change: SecretChange) -> None:
    if change["pending"]:
        advice = "distribution is incomplete; nodes catch up when they reconnect, which `hw secret ls` confirms"
        cli.message("\n".join([*change["pending"].values(), advice]), "yellow")


def _table(response: SecretList, display: Display) -> list[str]:
    entries = response["secrets"]
    if not entries:
        return ["no secrets; create one with `hw secret set NAME`"]
    keys = ("name", "node", "status") if entries[0]["node"] else ("name", "status")
    rows = [[*(str(entry.get(key)) for key in keys), ", ".join(entry["used_by"]) or "-"] for entry in entries]
    return columns([*map(str.upper, keys), "USED BY"], rows, display)
