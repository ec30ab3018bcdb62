"""Validates configurations and requests before the loop commits them.

`config/` validates users' files with locations and hints, and everything that passes there is accepted here
(`tests/properties/config/test_validation_agrees.py`, `tests/docs/test_configurations.py`). But a privileged client can
send any spec to the API, and a committed spec that crashes the loop would crash every later process too. This module
therefore checks the loop's preconditions, then calls its pure functions as a dry run.

Called by `api/supervision/requests.py`, `api/deployment/config.py` and `startup/next_config.py`.
"""

import os
import re
from collections.abc import Iterator
from graphlib import CycleError
from typing import Any

import msgspec

from headworks.config.run_environment import reads_arguments
from headworks.core.apply_config import use_spec
from headworks.core.decide import decide
from headworks.core.fold import fold
from headworks.core.releases.deployed_apps import two_sources, with_deployed
from headworks.core.supervision.operator_requests import BACKFILL_MAX
from headworks.core.turn import step
from headworks.errors import Conflict, Refused
from headworks.home import Layout
from headworks.model.events import ConfigApplied, Event, Requested, UpgradeRequested
from headworks.model.home_format import FORMAT
from headworks.model.keys import RESERVED_PREFIXES
from headworks.model.limits import (
    ARGUMENTS_BYTES_MAX,
    CONFIG_BYTES_MAX,
    CPUS_MAX,
    EVERY_S_MIN,
    INSTANCES_MAX,
    NAME,
    POOL_SLOTS_MAX,
    POOLS_MAX,
    REASON_CHARS_MAX,
)
from headworks.model.recipes import bindings
from headworks.model.scheduling.predicate import parse
from headworks.model.scheduling.trigger_input import INPUT_ITEMS_MAX
from headworks.model.scheduling.triggers import After, Data, Every, File, StoreChange
from headworks.model.specs import PlatformSpec, Probe, UnitSpec
from headworks.model.stage.specs import ONLY_CHANGES
from headworks.model.state import Now, Request, State
from headworks.model.supervision.volumes import is_volume_name
from headworks.names import unit_of
from headworks.store import Limits
from headworks.store.validation import check_prefix
from headworks.streams.log.topic_metadata import check as check_topic
from headworks.system.requests.renamed_stages import check_renamed
from headworks.system.runs.hooks.cgroup import check_enforceable

SIGNAL = re.compile(r"(SIG)?[A-Z][A-Z0-9+]{1,9}|[1-9][0-9]?", re.ASCII)
_MAY_BE_NEGATIVE = {"writable", "nice", "limits", "offset", "nth", "blackouts"}  # with their contents
_MARKERS = {("device_interval_s", ONLY_CHANGES)}  # negative numbers that stand for a word of the configuration


def check_config(state: State, files: PlatformSpec, now: Now, unit_bytes_max: int) -> None:
    """Raise Refused unless the file configuration is valid together with the deployed apps.

    This is slow for thousands of units.
    """
    if duplicate := next(two_sources(state, files), ""):
        hint = "remove the duplicate declaration from the file; list deployed apps with `hw app ls`"
        raise Refused(f"cannot apply this configuration: {duplicate}", hint=hint, code="two_sources")
    combined = with_deployed(state, files)
    if taken := next((name for name in files.units if combined.units[name].replica_of), ""):
        message = f"cannot apply this configuration: {taken} belongs to a replicated service"
        raise Refused(message, hint="add `nodes:` to its declaration, or rename the unit")
    services, remote = (
        bindings.provisions_of(files.units),
        bindings.remote_clients(state.spec.units if state.spec else {}),
    )
    for client in (*bindings.local_clients(combined.units.values()), *remote):
        if client.service not in services:
            message = f"cannot apply this configuration: {client.unit} is still bound to {client.service}"
            raise Refused(message, hint="first deploy a release without the binding, or remove the app")
    if problem := next(_bad_pools(files), "") or problem_of(state, combined, now, unit_bytes_max):
        raise _refused(problem)
    check_enforceable(files.units.values())
    check_renamed(state.spec.units if state.spec else {}, combined.units)


def _bad_pools(files: PlatformSpec) -> Iterator[str]:
    """Check pools in files only: a deployed app may be placed on a node that does not declare its pool."""
    if len(files.pools) > POOLS_MAX:
        yield f"it has more than {POOLS_MAX} pools"
    for name, slots in files.pools.items():
        if not NAME.fullmatch(name) or not 1 <= slots <= POOL_SLOTS_MAX:
            yield f"pool {name[:64]!r} must follow the naming rules for units and have 1 to {POOL_SLOTS_MAX} slots"
    for name, unit in files.units.items():
        if unit.pool and unit.pool not in files.pools:
            yield f"{name} uses the unknown pool {unit.pool[:64]!r}"


def problem_of(state: State, spec: PlatformSpec, now: Now, unit_bytes_max: int) -> str:
    """Return the reason why the loop cannot accept the spec, or an empty string."""
    if sum(map(_local_instance_count, spec.units.values())) > INSTANCES_MAX:
        return f"it has more than {INSTANCES_MAX} instances"
    parts = (*spec.units.values(), (spec.topics, spec.vars))
    if sum(len(msgspec.json.encode(part)) for part in parts) > CONFIG_BYTES_MAX:
        return f"it is larger than {CONFIG_BYTES_MAX >> 20} MiB"
    for name, unit in spec.units.items():
        for problem in _problems(spec, unit, unit_bytes_max):
            return f"{name}: {problem}"
        if name != unit.full_name:
            return f"unit {unit.full_name} is listed under a different name, {name}"
    try:
        draft = fold(state, (), now)
        use_spec(draft, spec, now)
        decide(draft, now)
    except CycleError as error:
        return f"dependency cycle {' → '.join(error.args[1])}"
    except Exception as error:  # any exception here would crash the loop
        return f"evaluation failed ({error})"
    return ""


def _local_instance_count(unit: UnitSpec) -> int:
    """Return a lower bound on the unit's instance count on this node. A client can request any number."""
    return max(1, unit.instances or 1, unit.concurrency or 1) if unit.here is None else len(unit.here)


def check_request(state: State, request: Request, now: Now) -> None:
    """Raise Refused unless the loop can process the request, whose `args` are arbitrary."""
    if "arguments" in request.args:
        _check_arguments(state, request)
    if request.verb == "pause":
        _check_reason(request.args.get("reason", ""))
    try:
        step(state, [Requested(request)], now)
    except Refused:
        raise
    except Exception as error:
        raise Refused(f"cannot {request.verb} with these arguments: {error!r}", code="bad_args") from error
    if request.verb == "backfill":
        draft = fold(state, [Requested(request)], now)
        starts = {
            start.nominal_at
            for name in request.targets
            for start in draft.instances[name].starts
            if start.request == request.id
        }
        if not starts:
            hint = "list a unit's scheduled times with `hw next NAME --since FROM`"
            raise Refused("cannot backfill: no scheduled times in that range", hint=hint, code="nothing_planned")
        if len(starts) == BACKFILL_MAX:
            raise Refused(f"cannot backfill {BACKFILL_MAX} or more runs at once", hint="choose a shorter range")


def check_format(event: Event, limits: Limits) -> None:
    """Refuse an event with new settings during a trial."""
    if isinstance(event, ConfigApplied) or (isinstance(event, UpgradeRequested) and event.release is not None):
        check_not_on_trial(limits)


def check_not_on_trial(limits: Limits) -> None:
    """Raise Conflict while the home keeps the format of the previous version, which may take over again."""
    if limits.format < FORMAT:
        message = "cannot change the configuration yet: Headworks may still roll back to its previous version"
        hint = "try again after the trial period of the new version; see `hw versions`"
        raise Conflict(message, hint=hint, code="version_on_trial")


def _check_reason(reason: Any) -> None:
    if not isinstance(reason, str) or not reason.isprintable():
        raise Refused("cannot use this reason: it must be one line of text", code="bad_args")
    if len(reason) > REASON_CHARS_MAX:
        raise Refused(f"cannot use a reason of more than {REASON_CHARS_MAX} characters", code="too_large")


def _check_arguments(state: State, request: Request) -> None:
    """Reject `arguments` that cannot be passed to the program."""
    arguments, target = request.args["arguments"], request.targets[0]
    if not isinstance(arguments, list) or not all(isinstance(argument, str) for argument in arguments):
        raise Refused("cannot use these arguments: expected a list of strings", code="bad_args")
    unit = state.unit(target)
    if request.verb != "run" or unit is None or unit.kind != "task":
        hint = "pass arguments to a task with `hw run`; set a service's arguments in its `command:`"
        raise Refused(f"cannot {request.verb} {unit_of(target)} with arguments", hint=hint, code="bad_args")
    if arguments and not reads_arguments(unit.command):
        message = f"cannot pass arguments to {unit_of(target)}: its script does not use them"
        raise Refused(message, hint='add "$@" or $1, $2 … to its `command:`', code="bad_args")
    if any("\0" in argument for argument in arguments):
        raise Refused("cannot use these arguments: NUL bytes are not allowed", code="bad_args")
    if sum(len(argument.encode()) for argument in arguments) > ARGUMENTS_BYTES_MAX:
        message = f"cannot use these arguments: they exceed {ARGUMENTS_BYTES_MAX // 1024} KiB"
        raise Refused(message, hint="put the data in a file and pass its path", code="bad_args")


def _refused(problem: str) -> Refused:
    return Refused(
        f"cannot apply this configuration: {problem}", hint="run `hw validate` for details", code="bad_config"
    )


def _problems(spec: PlatformSpec, unit: UnitSpec, unit_bytes_max: int) -> Iterator[str]:
    if not NAME.fullmatch(unit.app) or not NAME.fullmatch(unit.name):
        yield "names must consist of 1 to 64 letters, digits, `_` or `-`"
    if not unit.command or not unit.command[0]:
        yield "the command is missing"
    if unit.instances is not None and unit.instances < 0:
        yield "the instance count is negative"
    if unit.needs is not None and unit.needs.cpus > CPUS_MAX:
        yield f"the unit requires more than {CPUS_MAX} CPUs"
    if unit.pool and (unit.kind != "task" or not NAME.fullmatch(unit.pool)):
        yield "only tasks can use a pool, and pool names must follow the naming rules for units"
    if not all(is_volume_name(volume.name) for volume in unit.volumes):
        yield "volume names must have the form APP/NAME"
    if unit.skip and unit.kind != "task":
        yield "only tasks can be skipped"
    others = {
        *unit.depends_on,
        *(name for trigger in unit.triggers if isinstance(trigger, After) for name in trigger.units),
    }
    if missing := sorted(others - spec.units.keys()):
        yield f"unknown unit {missing[0]}"
    if not unit.follows.keys() <= unit.depends_on.keys():
        yield "`follow` refers to a unit that is not a dependency"
    yield from _bad_prefixes(unit)
    for signal in (unit.stop.signal, unit.reload_signal):
        if signal is not None and not SIGNAL.fullmatch(signal):
            yield f"unknown signal {signal!r}"
    yield from _bad_arrivals(unit)
    yield from _bad_times(unit)
    yield from _bad_probes(unit)
    if len(msgspec.json.encode(unit)) > unit_bytes_max:
        yield f"the unit definition exceeds {unit_bytes_max // 1024} KiB"


def _bad_prefixes(unit: UnitSpec) -> Iterator[str]:
    for prefix in (trigger.prefix for trigger in unit.triggers if isinstance(trigger, StoreChange)):
        try:
            check_prefix(prefix)
        except Refused as error:
            yield error.message
        if any(
            f"{reserved}/".startswith(f"{prefix.rstrip('/')}/") or f"{prefix}/".startswith(f"{reserved}/")
            for reserved in RESERVED_PREFIXES
        ):
            yield f"keys under {prefix} cannot be watched because every platform action changes them"


def _bad_arrivals(unit: UnitSpec) -> Iterator[str]:
    for trigger in unit.triggers:
        if not isinstance(trigger, Data | File):
            continue
        if unit.kind == "service":
            yield "record and file triggers apply only to tasks"
        if not 1 <= trigger.count <= INPUT_ITEMS_MAX:
            yield f"the trigger's record count must be 1 to {INPUT_ITEMS_MAX}, not {trigger.count}"
        if isinstance(trigger, File) and not (_is_rooted(trigger.folder) and trigger.folder.endswith("/")):
            yield f"`{trigger.folder}` is not an absolute directory path"
        if isinstance(trigger, Data):
            try:
                check_topic(trigger.topic, 1, {})
                _ = trigger.where and parse(trigger.where)
            except (Refused, ValueError) as error:
                yield f"invalid record trigger ({error})"


def _bad_times(unit: UnitSpec) -> Iterator[str]:
    periods = [
        timed.every_s for timed in (*unit.triggers, unit.health, unit.ready.probe) if isinstance(timed, Every | Probe)
    ]
    if min(periods, default=EVERY_S_MIN) < EVERY_S_MIN:
        yield f"the minimum interval is {EVERY_S_MIN:g} s"
    for name, value in _numbers(msgspec.to_builtins(unit)):
        if value < 0 and name not in _MAY_BE_NEGATIVE and (name, value) not in _MARKERS:
            yield f"`{name}` is out of range ({value:g})"


def _numbers(value: Any, name: str = "") -> Iterator[tuple[str, float]]:
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from _numbers(inner, name if name in _MAY_BE_NEGATIVE else key)
    elif isinstance(value, list | tuple):
        for inner in value:
            yield from _numbers(inner, name)
    elif isinstance(value, int | float):
        yield name, value


def _bad_probes(unit: UnitSpec) -> Iterator[str]:
    ready = unit.ready
    if ready.kind in {"http", "tcp", "exec"} and ready.probe is None:
        yield f"the {ready.kind} readiness check has no target"
    if ready.kind == "log":
        try:
            re.compile((ready.pattern or "").encode())
        except (re.error, OverflowError, RecursionError) as error:
            yield f"the readiness check has an invalid pattern ({error})"
        if not ready.pattern:
            yield "the log readiness check has no pattern"
    for probe in (ready.probe, unit.health):
        if probe is not None and isinstance(probe.target, str) == (probe.kind == "exec"):
            yield f"invalid target {probe.target!r} for a check of kind {probe.kind}"


def _is_rooted(directory: str) -> bool:
    """Whether `home.watched_path` can resolve a directory."""
    return os.path.isabs(directory) or directory.startswith(f"{Layout.APPS}/")
