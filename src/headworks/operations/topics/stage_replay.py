"""`hw stage replay`: stops a stage, runs `headworks.stage.replay` in its environment, and starts it again."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from headworks.client import Answer, Client, name_of
from headworks.config.run_environment import Launch
from headworks.connector_api.registry import (
    SOURCES,
    is_idempotent_target,
    parse_address,
    parse_with_placeholders,
    shown_address,
)
from headworks.errors import Error, NotFound, Refused, from_dict
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.stage.graph import reachable
from headworks.model.stage.specs import StageSpec, stage_in
from headworks.names import short
from headworks.native.accounts import account_named, account_of, effective_uid, groups_of
from headworks.operations.applied_spec import applied_spec
from headworks.operations.listener import Reporter
from headworks.operations.platform_zone import PlatformZone
from headworks.operations.topics.positions import parse_position
from headworks.records.sql.statements import state_references
from headworks.stage.replay import LATEST, STORED, Outcome, Replay
from headworks.system.runs.spawn_request import Installation, expand
from headworks.system.stage import history as stage_history

WAIT_S = 10.0
PROGRAM = "headworks.stage.replay"


def move_positions(
    client: Client,
    name: str,
    start: str,
    target: str | None,
    *,
    confirmed: bool,
    report: Reporter,
    partial_windows: bool = False,
) -> Answer:
    """Compute the new positions, store them if `confirmed`, and return `hw.replay/1`."""
    platform = applied_spec(client)
    unit = find_stage(platform, name)
    launch = expand(Installation(str(client.home), secret=b""), platform, unit, f"{unit.full_name}#0")
    spec = _with_target(stage_in(launch.env), target)
    if not SOURCES[parse_address(spec.source).kind].replayable:
        hint = "replay a stage that reads its topic instead"
        raise Refused(f"cannot replay {name}: its source cannot be read again", hint=hint)
    if spec.rule is not None and start != LATEST:
        hint = f"evaluate past records with `hw stage try {name}`, or skip a backlog with `--from latest`"
        raise Refused(f"cannot replay {name}: a rule would repeat its alarms and their messages", hint=hint)
    in_topic = None
    if parse_address(spec.source).in_kafka and start != STORED:
        in_topic = parse_position(start, PlatformZone(platform.zone))
    home = stage_history.stage_home(client.home, stage_history.load(client.home), platform.name, unit)
    request = Replay(spec, home, start, in_topic, allows_partial_windows=partial_windows)
    outcome = run_program(client.home, unit, launch, PROGRAM, request, shape=Outcome)
    if outcome.error is not None:
        raise from_dict(outcome.error)
    if confirmed:
        with stopped(client, unit):
            outcome = run_program(client.home, unit, launch, PROGRAM, replace(request, is_dry_run=False), shape=Outcome)
    if outcome.error is not None:
        for moved in dict.fromkeys(move.target for move in outcome.moves):
            report(f"the position for {moved} was moved", "yellow")
        raise from_dict(outcome.error)
    for notice in outcome.notices:
        report(notice, "yellow")
    is_rewound = start not in (LATEST, STORED) and any((move.after or 0) < (move.before or 0) for move in outcome.moves)
    repeating = counting_twice(platform, unit.full_name, spec) if is_rewound else []
    appending = appending_targets(spec) if is_rewound else []
    if appending:
        report(f"these targets keep their earlier results and would get them again: {', '.join(appending)}", "yellow")
    if repeating:
        names = ", ".join(map(short, repeating))
        report(f"these downstream stages would count the replayed records twice: {names}", "yellow")
    if appending or repeating:
        report(f"to replace their results instead, use `hw stage recompute {name} --from TIME`", "yellow")
    positions = msgspec.to_builtins(outcome.moves)
    return {
        "schema": "hw.replay/1",
        "stage": unit.full_name,
        "done": confirmed,
        "positions": positions,
        "counted_twice": repeating,
        "appended_twice": appending,
    }


def find_stage(platform: PlatformSpec, name: str) -> UnitSpec:
    """The unit of a stage, by its short or full name. Raises NotFound."""
    unit = platform.units.get(name if "/" in name else f"main/{name}")
    if unit is None or unit.stage is None:
        stages = ", ".join(sorted(short(known) for known, spec in platform.units.items() if spec.stage)) or "none"
        raise NotFound(f"cannot find the stage {name[:80]}", hint=f"stages on this node: {stages}")
    return unit


def counting_twice(platform: PlatformSpec, name: str, replayed: StageSpec) -> list[str]:
    """The downstream stages that aggregate or append the records of a replay, rather than overwrite rows."""
    specs = {known: unit.stage for known, unit in platform.units.items() if unit.stage} | {name: replayed}
    return [reader for reader in reachable(specs, [name])[1:] if not _is_idempotent(specs[reader])]


def _is_idempotent(spec: StageSpec) -> bool:
    has_state = spec.window_s or spec.rule or state_references(spec.sql, spec.lookups).names
    return not has_state and not appending_targets(spec)


def appending_targets(spec: StageSpec) -> list[str]:
    """The targets, for display, in which a repeated result does not replace the earlier one."""
    targets = map(parse_with_placeholders, spec.targets)
    return [target.shown for target in targets if not is_idempotent_target(target)]


def _with_target(spec: StageSpec, target: str | None) -> StageSpec:
    if target is None:
        return spec
    matches = tuple(address for address in spec.targets if shown_address(address) == shown_address(target))
    if not matches:
        hint = f"its targets are {', '.join(map(shown_address, spec.targets))}"
        raise NotFound(f"cannot find the target {shown_address(target)[:200]} of this stage", hint=hint)
    return replace(spec, targets=matches)


@contextmanager
def stopped(client: Client, unit: UnitSpec) -> Iterator[None]:
    """Stop a stage for a while. Instances that were stopped before stay stopped."""
    instances = [instance["unit"] for instance in client.unit(unit.full_name)["instances"]]
    running = [name_of(instance) for instance in instances if instance["wanted"] == "up"]
    try:
        _request(client, "stop", running)
        yield
    finally:
        _request(client, "start", running)


def _request(client: Client, verb: str, instances: list[str]) -> None:
    if not instances:
        return
    request = client.ask(verb, instances)
    while request["status"] == "open":
        request = client.request(request["id"], wait_s=WAIT_S)
    if request["status"] != "done":
        raise Error(f"cannot {verb} the stage: {request['result']}", hint=f"hw why {short(instances[0])}")


def process_options(home: Path, unit: UnitSpec, launch: Launch) -> dict[str, Any]:
    """The `subprocess` arguments for a program that acts for a stage. Its files must belong to the stage's user."""
    credentials: dict[str, Any] = {}
    if effective_uid() == 0:
        account = account_named(unit.user) if unit.user else account_of(home.stat().st_uid)
        groups = groups_of(account.pw_name, account.pw_gid)
        credentials = (
            {"user": account.pw_uid, "group": account.pw_gid, "extra_groups": groups} if account.pw_uid else {}
        )
    return {"cwd": launch.directory, "env": launch.env | {"HEADWORKS_TOKEN": "", "HEADWORKS_SOCKET": ""}, **credentials}


def run_program[T](home: Path, unit: UnitSpec, launch: Launch, module: str, request: object, *, shape: type[T]) -> T:
    """Run a program that acts for a stage, with JSON on its stdin and stdout."""
    result = subprocess.run(
        [sys.executable, "-P", "-m", module],
        input=msgspec.json.encode(request),
        stdout=subprocess.PIPE,
        check=False,
        **process_options(home, unit, launch),
    )
    if result.returncode:
        raise Error(f"cannot act for {short(unit.full_name)}: {module} exited with status {result.returncode}")
    return msgspec.json.decode(result.stdout, type=shape)
