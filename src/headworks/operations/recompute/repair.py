"""`hw stage repair`: corrects the records that a rejected release has processed, as named in an incident.

Tables and archives that a recompute can reach get the range replaced. The other targets of the stage get the results of
the range again, from `stage/releases/resend.py`. Both can be repeated.
"""

import time
from collections.abc import Sequence
from contextlib import nullcontext

import msgspec
from msgspec.structs import replace

from headworks.client import Answer, Client
from headworks.connector_api.registry import is_idempotent_target, parse_address, parse_with_placeholders
from headworks.errors import NotFound, Refused, from_dict
from headworks.model.cluster.placement import may_move
from headworks.model.stage.graph import reachable
from headworks.model.stage.specs import stage_in
from headworks.names import EVERY, short
from headworks.operations.applied_spec import applied_spec
from headworks.operations.platform_zone import PlatformZone
from headworks.operations.procedures import Progress
from headworks.operations.recompute import procedure
from headworks.operations.recompute.chain import STILL_OPEN, Order
from headworks.operations.recompute.movable_stages import with_movable_stages
from headworks.operations.recompute.plan import Plan
from headworks.operations.topics.stage_replay import counting_twice, find_stage, run_program, stopped
from headworks.stage.recompute.messages import IMPOSSIBLE
from headworks.stage.releases.resend import Finding, Findings, Repair
from headworks.system.runs.spawn_request import Installation, expand
from headworks.system.stage import history as stage_history
from headworks.system.stage import memory as stage_memory

PROGRAM = "headworks.stage.releases.resend"


def repair(client: Client, name: str, release: int, show: Progress, *, confirmed: bool) -> Answer:
    """Preview a repair or, if `confirmed`, perform it. Returns `hw.repair/1`."""
    run = _Repair(client, name, release, show, confirmed=confirmed)
    if not (findings := run.find()):
        message = f"cannot find records of {name} that release {release} has left to repair"
        raise NotFound(message, hint=f"list them with `hw releases {run.unit.app}`")
    pending = [finding for finding in findings if not finding.is_repaired]
    recomputed, covered = run.recompute(pending) if pending else (None, set[str]())
    run.mark_repaired([finding.target for finding in pending if finding.target in covered])
    resent = run.resend([finding.target for finding in pending if finding.target not in covered])
    return {
        "schema": "hw.repair/1",
        "stage": run.unit.full_name,
        "release": release,
        "done": confirmed,
        "recomputed": recomputed,
        "resent": msgspec.to_builtins(resent),
        "already_repaired": [finding.target for finding in findings if finding.is_repaired],
    }


class _Repair:
    def __init__(self, client: Client, name: str, release: int, show: Progress, *, confirmed: bool) -> None:
        self._client, self._show, self._confirmed = client, show, confirmed
        self._platform = platform = applied_spec(client)
        self.unit = unit = find_stage(platform, name)
        self._name = short(unit.full_name)
        self._launch = expand(Installation(str(client.home), secret=b""), platform, unit, f"{unit.full_name}#0")
        spec = stage_in(self._launch.env)
        home = stage_history.stage_home(client.home, stage_history.load(client.home), platform.name, unit)
        memory = stage_memory.load(client.home).get(spec.position_name(unit.app, unit.name), {})
        self._includes_movable = home.is_clustered and (may_move(unit.node) or not home.has_own_topics)
        if self._includes_movable:
            self._platform = with_movable_stages(client, platform)
        self._specs = {short(known): other.stage for known, other in self._platform.units.items() if other.stage}
        self._request = Repair(spec, home, release, platform.topics, memory)

    def find(self) -> list[Finding]:
        """The reported spans of each target."""
        return self._run(self._request)

    def _run(self, request: Repair) -> list[Finding]:
        outcome = run_program(self._client.home, self.unit, self._launch, PROGRAM, request, shape=Findings)
        if outcome.memory:
            stage = request.spec.position_name(self.unit.app, self.unit.name)
            self._client.call("POST", "/v1/releases/journals", {"stage": stage, "journals": outcome.memory})
            self._request = replace(self._request, memory=self._request.memory | outcome.memory)
        if outcome.error is not None:
            raise from_dict(outcome.error)
        return outcome.findings

    # --- recompute

    def recompute(self, findings: Sequence[Finding]) -> tuple[Answer | None, set[str]]:
        """The response of a recompute, if one is possible, and the stage's targets that it covers."""
        start_ms = min(finding.period_ms[0] for finding in findings)
        end_ms = min(max(finding.period_ms[1] for finding in findings), int(time.time() * 1000))
        zone = PlatformZone(self._platform.zone)
        for first in self._first_stages({source for finding in findings for source in finding.sources}):
            order = Order(first, start_ms, end_ms, force=True, zone=zone, includes_movable=self._includes_movable)
            try:
                plan = procedure.plan(self._client, order, self._show)
                if not plan.jobs[0].keeps_time:  # the results of the range may have any timestamp
                    order = replace(order, start_ms=None, end_ms=None)
                if not any(job.name == self._name for job in plan.jobs):
                    continue
                response = procedure.recompute(self._client, order, self._show, confirmed=self._confirmed)
            except Refused as error:
                if error.code == STILL_OPEN:
                    raise Refused(error.message, hint="run the command again once the windows have closed") from error
                if error.code != IMPOSSIBLE:
                    raise
                self._show(error.message)
                continue
            if covered := self._covered(plan, response):
                return response, covered
        return None, set()

    def mark_repaired(self, targets: Sequence[str]) -> None:
        """Record in the journals that a recompute has corrected these targets."""
        if targets and self._confirmed:
            self._run(replace(self._request, recomputed=tuple(targets), is_dry_run=False))

    def _first_stages(self, sources: set[str]) -> list[str]:
        """The stages at which a recompute may start, furthest upstream first.

        The source topic of this stage is of no use if the same release has spoilt it, or has bypassed its writer.
        """
        release, app = self._request.release, self.unit.app
        spoilt = {
            f"{app}/{entry['stage']}"
            for entry in self._client.call("GET", "/v1/releases/records", app=app, node=EVERY)["records"]
            if entry["release"] == release and entry["state"] in ("reported", "repaired")
        }
        upstream = [
            name
            for name, spec in self._specs.items()
            if name != self._name and (name in spoilt or spec.source in sources)
            if self._name in reachable(self._specs, [name])
        ]
        return [*sorted(upstream, key=lambda name: -len(reachable(self._specs, [name]))), self._name]

    def _covered(self, plan: Plan, response: Answer) -> set[str]:
        """The stage's targets that were replaced, or that lead to one which was."""
        specs = {job.name: job.spec for job in plan.jobs}
        replaced = {(item["stage"], item["target"]) for item in response["targets"]}
        covered = {target for stage, target in replaced if stage == self._name}
        for topic in specs[self._name].target_topics:
            readers = reachable(specs, [name for name, spec in specs.items() if spec.source == topic])
            if any(stage in readers for stage, _ in replaced):
                covered.add(parse_address(topic).shown)
        return covered

    # --- resend

    def resend(self, targets: Sequence[str]) -> list[Finding]:
        """Deliver the range again to these targets. The stage is stopped meanwhile."""
        if not targets:
            return []
        later = [self._specs[name] for name in reachable(self._specs, [self._name])[1:]]
        has_upsert = any(is_idempotent_target(parse_with_placeholders(to)) for spec in later for to in spec.targets)
        overwrites = has_upsert and not counting_twice(self._platform, self.unit.full_name, self._request.spec)
        request = replace(self._request, resend=tuple(targets), overwrites=overwrites, is_dry_run=not self._confirmed)
        with stopped(self._client, self.unit) if self._confirmed else nullcontext():
            return [finding for finding in self._run(request) if finding.target in targets]
