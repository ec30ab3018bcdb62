"""Builds the `UnitSpec` of one declared unit.

This fills in the defaults for the unit's kind, qualifies names, makes paths absolute and substitutes constants. An
invalid value is reported and left at its default, so that later checks still find the remaining errors.

Read next: `triggers.py`; `policies.py` for readiness and restarts; `loading.py`, which calls this for every unit.
"""

import re
from collections.abc import Iterator, Mapping
from difflib import get_close_matches

from headworks.config.building.addresses import is_host
from headworks.config.building.containers import build_container
from headworks.config.building.data import build_data
from headworks.config.building.data_triggers import build_watch
from headworks.config.building.declared import Declared
from headworks.config.building.limits import build_resource_limits, build_rlimits
from headworks.config.building.placement import build_placement
from headworks.config.building.policies import (
    build_health,
    build_incident_log,
    build_ready,
    build_restart,
    build_upgrade,
    exit_codes,
    time_zone,
)
from headworks.config.building.proxy import build_proxy
from headworks.config.building.stages import PROGRAM, build_stage
from headworks.config.building.triggers import build_finish_by, build_triggers
from headworks.config.schema.other_tools import is_synonym
from headworks.config.schema.stages import Stage
from headworks.config.schema.units import Service, Task
from headworks.model.limits import NAME, POOLS_MAX
from headworks.model.specs import EnvFile, Follow, Logs, Publish, Stop, UnitSpec
from headworks.model.supervision.containers import ENTRYPOINT

_LISTEN = re.compile(r"tcp://(\[[0-9A-Fa-f:.]+\]|[^\s/:]+):(\d{1,5})|unix:///\S+", re.ASCII)
DESCRIPTION_MAX = 200
_ENV_NAME = re.compile(r"[^=\0\s]+")


def build_unit(declared: Declared) -> UnitSpec:
    """Build the spec, reporting any errors through `declared`."""
    settings = declared.settings
    zone = time_zone(declared, settings.zone, "zone")
    publish = settings.publish if isinstance(settings, Service) else None
    return settings.to_spec(
        UnitSpec,
        app=declared.app,
        name=declared.name,
        kind=declared.kind,
        command=_command(declared),
        container=build_container(declared),
        user=None if settings.image else settings.user,
        description=_description(declared),
        directory=_directory(declared),
        env=checked_env(declared, "env", declared.settings.env),
        env_file=tuple(_env_files(declared)),
        version="0",  # of the release, unlike the key of that name
        vars={},  # already substituted
        depends_on={declared.full(name): dependency.condition for name, dependency in settings.depends_on.items()},
        follows=_follows(declared),
        triggers=build_triggers(declared, zone),
        ready=build_ready(declared),
        health=build_health(declared),
        restart=build_restart(declared),
        stop=settings.stop.to_spec(Stop, command=_stop_command(declared)),
        cpus=tuple(declared.settings.cpu_affinity),
        limits=build_rlimits(declared),
        resources=build_resource_limits(declared),
        success_exit=exit_codes(declared, settings.success_exit, "success_exit"),
        listen=_listen(declared),
        publish=_publish(declared),
        more_ports=tuple(publish.more) if publish else (),
        peer_ports=tuple(publish.peers) if publish else (),
        on_apply=any(trigger.on_apply for trigger in settings.trigger or ()),
        data=build_data(declared),
        incident_log=build_incident_log(declared),
        max_delay_s=(settings.max_delay or 0.0) if isinstance(settings, Stage) else 0.0,
        watch=build_watch(declared),
        proxy=build_proxy(declared),
        upgrade=build_upgrade(declared),
        **build_placement(declared),
        finish_by=build_finish_by(declared, zone),
        reload_signal=settings.reload if isinstance(settings, Service) else None,
        labels={name: declared.text(text, "labels", name) for name, text in settings.labels.items()},
        logs=Logs(keep_bytes=settings.logs.keep, keep_s=settings.logs.keep_for, backlog_bytes=settings.logs.backlog),
        log_file=_log_file(declared),
        origin=str(declared.location),
        concurrency=_concurrency(declared),
        stage=build_stage(declared),
        bypass=isinstance(settings, Stage) and settings.bypass,
        own_process=isinstance(settings, Stage) and settings.own_process,
        zone=zone,
    )


def build_pools(declared: Declared, pools: dict[str, int]) -> dict[str, int]:
    """Validate and sort `pools:`. `declared` represents the whole file."""
    if len(pools) > POOLS_MAX:
        hint = "use `concurrency` to limit the runs of a single task"
        declared.refuse(("pools",), f"too many pools (maximum {POOLS_MAX})", hint, key=True)
    for name in pools:
        if not NAME.fullmatch(name):
            hint = "use up to 64 letters, digits, `-` and `_`, beginning and ending with a letter or digit"
            declared.refuse(("pools", name), f"invalid pool name `{name}`", hint, key=True)
    return dict(sorted(pools.items()))


def _concurrency(declared: Declared) -> int | None:
    settings = declared.settings
    if not isinstance(settings, Task) or settings.concurrency is None:
        return None
    if settings.instances is not None:
        message = "`instances` and `concurrency` are mutually exclusive"
        hint = "use `instances` to start all instances on each trigger, or `concurrency` to start one free instance"
        declared.refuse(("concurrency",), message, hint, key=True)
        return None
    return settings.concurrency


def _description(declared: Declared) -> str:
    text = " ".join(declared.settings.description.split())
    if len(text) > DESCRIPTION_MAX:
        message = f"the description is longer than {DESCRIPTION_MAX} characters"
        declared.refuse(("description",), message, "shorten it to one line and move the rest to a comment")
    return text


def _command(declared: Declared) -> tuple[str, ...]:
    command = declared.settings.command
    if isinstance(declared.settings, Stage):
        return PROGRAM
    if declared.settings.image is not None or "image" in declared.wrong:
        return (ENTRYPOINT, *(declared.words(command, "command") if command else ()))
    if command is None:
        reported = get_close_matches("command", declared.wrong, 1) or any(  # as `comand` or `cmd`
            is_synonym(type(declared.settings).__name__, key, "command") for key in declared.wrong
        )
        if not reported:
            message = f"the {declared.kind} `{declared.name}` has no `command`"
            declared.context.report.add(
                declared.location, message, "add one, such as `command: [python, main.py]`", width=len(declared.name)
            )
        return ("",)
    return declared.words(command, "command")


def _follows(declared: Declared) -> dict[str, Follow]:
    follows = {
        name: dependency.follow
        for name, dependency in declared.settings.depends_on.items()
        if dependency.follow is not None
    }
    if declared.kind == "task" and follows:
        message, hint = "`follow` is not valid for tasks", "remove `follow:`; a task always runs to completion"
        declared.refuse(("depends_on", next(iter(follows)), "follow"), message, hint, key=True)
    return {declared.full(name): follow for name, follow in follows.items()}


def _stop_command(declared: Declared) -> tuple[str, ...]:
    command = declared.settings.stop.command
    return () if command is None else declared.words(command, "stop", "command")


def _directory(declared: Declared) -> str:
    """The absolute working directory, resolved against the file that sets it. Defaults to that of the unit's file."""
    if declared.settings.directory is None or declared.settings.image:
        return declared.folder()
    return declared.path(declared.settings.directory, "directory")


def _log_file(declared: Declared) -> str:
    settings = declared.settings
    if not settings.logs.file:
        return ""
    if settings.image or isinstance(settings, Stage):
        message = "stages and containers cannot have `logs.file`"
        declared.refuse(("logs", "file"), message, "remove it, and read the output with `hw logs`", key=True)
    return declared.path(settings.logs.file, "logs", "file")


def checked_env(declared: Declared, key: str, env: Mapping[str, str]) -> dict[str, str]:
    """Validate and resolve the environment variables under a key."""
    for name in env:
        if name.startswith("HEADWORKS_"):
            declared.refuse(
                (key, name),
                f"`{name}` is set by the platform",
                "choose another name; the prefix HEADWORKS_ is reserved",
                key=True,
            )
        elif not _ENV_NAME.fullmatch(name):
            declared.refuse(
                (key, name), f"invalid environment variable name `{name}`", "remove `=` and spaces", key=True
            )
    return {name: declared.text(text, key, name, secrets=True) for name, text in env.items()}


def _env_files(declared: Declared) -> Iterator[EnvFile]:
    for index, file in enumerate(declared.settings.env_file):
        key_path = ("env_file", index, "path")
        if not file.path:
            declared.refuse(key_path, "the path is empty", "specify a file, such as `env_file: .env`")
        elif file.path.startswith("-"):  # as in systemd
            hint = f"if the file is optional, write `{{path: {file.path[1:]}, required: false}}`"
            declared.refuse(key_path, f"file `{file.path}` does not exist", hint)
        else:
            yield EnvFile(declared.path(file.path, *key_path), file.required)


def _publish(declared: Declared) -> Publish | None:
    settings = declared.settings.publish if isinstance(declared.settings, Service) else None
    if settings is None:
        return None
    name = settings.name.lower()
    if name and not (is_host(name) and "." in name and not name[-1].isdigit()):
        declared.refuse(
            ("publish", "name"), f"invalid host name `{settings.name}`", "use a name such as shop.example.com"
        )
    if not name and "rate_limit" in settings.model_fields_set:
        hint = "add `name`; the limit applies only to HTTPS requests for that host name"
        declared.refuse(("publish", "rate_limit"), "`rate_limit` has no effect here", hint, key=True)
    return Publish(settings.port, name, settings.rate_limit)


def _listen(declared: Declared) -> dict[str, str]:
    listen = {name: declared.text(address, "listen", name) for name, address in declared.settings.listen.items()}
    for name, address in listen.items():
        match = _LISTEN.fullmatch(address)
        is_invalid = match is None or (match[1] is not None and not (is_host(match[1]) and int(match[2]) <= 65535))
        if "${" not in address and is_invalid:
            declared.refuse(
                ("listen", name),
                f"invalid listen address `{address}`",
                "write tcp://127.0.0.1:8080 or unix:///run/app.sock",
            )
        if not NAME.fullmatch(name):
            declared.refuse(
                ("listen", name),
                f"invalid socket name `{name}`",
                "use letters, digits, `-` and `_`",
                key=True,
            )
    return listen
