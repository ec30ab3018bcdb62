"""The role that each command needs over SSH. A command that is not listed is refused, even to an administrator.

The API checks every request again. But commands also read the home, the broker and the boot process directly, so before
opening one to another role, check what it reads and which of its options name files. Pure.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from headworks.errors import Denied, Refused
from headworks.roles import includes, outside_app


class CommandRule(NamedTuple):
    """Any of `roles` suffices. `in_app`: the command can be limited to one app."""

    roles: tuple[str, ...]
    in_app: bool = False


def _rules(commands: str, *roles: str, in_app: bool = False) -> dict[str, CommandRule]:
    return dict.fromkeys(commands.split(", "), CommandRule(roles, in_app))


RULES = {
    **_rules("ps, logs, why, status, events, requests, releases, versions, app ls", "viewer", in_app=True),
    **_rules("health, next, console, query, topic ls, topic lag, topic tail, values ls, values get", "viewer"),
    **_rules("values devices", "viewer"),
    **_rules("alert ls, alert history, alert silences, node ls, service ls, volume ls, topic describe", "viewer"),
    **_rules("topic history, report", "viewer"),
    **_rules("alert show", "viewer"),
    **_rules("alert ack, alert note, alert silence, alert unsilence", "responder"),
    **_rules("alert retire, topic redrive, topic reset", "operator"),
    **_rules("start, stop, reload, hold, unhold, pause, resume, cancel", "operator", in_app=True),
    **_rules("restart, run, rollback, upgrade", "operator", "deployer", in_app=True),
    **_rules("deploy, secret ls, secret rm, secret set, secret sync", "deployer", in_app=True),
    **_rules("plan", "planner"),
    **_rules("validate", "admin"),
    **_rules("up, down, apply, config, graph, top, session, sessions, exec, send, backfill, test, git-remote", "admin"),
    **_rules("access add, access ls, access rm, access link, access resume", "admin"),
    **_rules("console rm, console stop, console token, console tokens", "admin"),
    **_rules("secret pull, secret renew, secret rotate", "admin"),
    **_rules("app rebuild, app rm, app set, app start, app stop, plugin add, plugin ls, plugin rm", "admin"),
    **_rules("service clone, service exec, service export, service import, service recover", "admin"),
    **_rules("service replace, service rm, service upgrade", "admin"),
    **_rules("topic ack, topic empty, topic forget, topic limits, topic migrate", "admin"),
    **_rules("topic produce, topic repair, topic replicas, topic rm, topic correct, topic load", "admin"),
    **_rules("stage ack, stage recompute, stage replay, stage try, values set, values watch", "admin"),
    **_rules("store get, store host, store ls, store move, store put, store recover, store rm, store watch", "admin"),
    **_rules("node accept, node address, node drain, node invite, node join, node label, node rm", "admin"),
    **_rules("node show, node status, node topics, machine check, machine repair", "admin"),
    **_rules("alert test, metrics, doctor, debug state, debug system, backup, disk, archive", "admin"),
    **_rules("keep archive, keep release, keep run, install-service, install-nginx, self-update", "admin"),
}
# The following tables have the names of click parameters.
ADMIN_PARAMETERS = {
    "topic tail": ("group", "converted"),  # these commit offsets and run code
    "topic redrive": ("skip_undeliverable",),  # this discards records
    "upgrade": ("installed",),
    "report": ("send",),
}
SERVER_PARAMETERS = {"metrics": ("listen",), "stage try": ("edited", "compare", "save"), "up": ("foreground",)}
PACKAGE_PARAMETERS = {"plugin add": "package", "self-update": "source", "upgrade": "app"}  # a name or a path
# Paths that are sent from the client, besides every `click.File`. All others are refused.
SENT_PATHS = {
    **dict.fromkeys(("plan", "apply", "up", "validate"), ("path", "more")),
    "deploy": ("source",),
    "store recover": ("file",),
}
STDOUT_PATHS = ("backup", "service export")  # these accept `-`
STDIN_COMMANDS = ("exec", "service exec", "session", "top", "secret set", "secret sync")
# These read the configuration or start the broker, which the API permits only to administrators.
PRIVILEGED_READERS = (
    "plan",
    "query",
    "report",
    "topic ls",
    "topic lag",
    "topic tail",
    "topic describe",
    "topic history",
    "topic redrive",
)


def check_command(command: str, role: str, app: str) -> None:
    """Raise Denied or Refused unless a grant may run the command."""
    rule = RULES.get(command)
    if rule is None:
        raise Refused(f"cannot run `hw {command}` over SSH", hint="log in to the server and run it there")
    if not any(includes(role, needed) for needed in rule.roles):
        needs = " or ".join(rule.roles)
        raise Denied(f"cannot run `hw {command}`: it needs the role {needs}, and your grant has the role {role}")
    if app and not rule.in_app:
        raise outside_app(f"run `hw {command}`", app)


def reads_stdin(command: str, parameters: Mapping[str, Any]) -> bool:
    """Whether the client has to forward its stdin."""
    if command == "up":
        return not (parameters["detach"] or parameters["wait"])
    if command == "topic produce" and not parameters["values"] and not parameters["csv_file"]:
        return True
    return command in STDIN_COMMANDS or (
        command not in STDOUT_PATHS and any(value in ("-", ("-",)) for value in parameters.values())
    )
