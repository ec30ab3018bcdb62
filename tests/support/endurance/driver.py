"""Applies the plan of a seed, repairs the platform as its operator would, and gives the evidence to the checker."""

import re
import time
from collections.abc import Callable, Collection, Iterable
from datetime import UTC, datetime
from pathlib import Path
from random import Random

from support.cli import Done
from support.endurance import archives, backups, checker, workloads
from support.endurance.checker import Condition, DeadLetter
from support.endurance.configuration import MANUAL, SERVER
from support.endurance.operations import ACTIONS, FAULTS
from support.endurance.plan import Round, plan
from support.endurance.trace import Trace
from support.endurance.watcher import Watcher, watching
from support.endurance.workloads import ROUTES, Route, Sender
from support.endurance.world import World, running_world
from support.fake_clock import HOUR, MINUTE
from support.time_limits import Deadline
from support.waiting import wait_for

RECOVERY_S = 150.0
POLL_S = 1.0
STEP_S = 3.0  # with POLL_S, less than the interval of the Modbus source, so that a step skips no poll
HOLD_S = 5.0  # how long the platform works under all faults of a round
TICKS = ("main/tick", "field/tick")
TIMED_OUT_ROLLOUT = re.compile(r"node \S+ runs (\S+) \S+ instead of (\S+): .*(?:exceeded|timed out)")
INSTALLATION_S = 10 * MINUTE  # a run starts this long before a month ends


def run_seed(seed: int, directory: Path, only: Collection[str] = (), *, ends_with_restore: bool = True) -> float:
    """Return the number of simulated days. Raises AssertionError at the first violation."""
    trace, rounds, random = Trace(seed), plan(seed, only), Random(seed)
    print(f"seed {seed}; trace in {trace.directory}", flush=True)
    for number, each in enumerate(rounds, 1):
        trace(f"plan of round {number}: {', '.join(map(str, each.faults))}; {', '.join(map(str, each.actions))}")
    first_of_month = datetime(datetime.now(UTC).year + 2, random.randint(1, 12), 1, tzinfo=UTC).timestamp()
    try:
        with running_world(trace, directory, first_of_month - INSTALLATION_S) as world:
            with workloads.sending(world) as senders, watching(world) as watcher:
                driver = Driver(world, senders, watcher, seed)
                driver.start()
                for each in rounds:
                    driver.play(each)
                if ends_with_restore:
                    driver.finish()
            summary = f"seed {seed} passed: {world.days:.1f} simulated days in {trace.elapsed_s:.0f} s"
    except BaseException as error:
        trace(f"FAILED: {error}")
        raise
    trace(summary)
    print(summary)
    return world.days


class Driver:
    def __init__(self, world: World, senders: dict[str, Sender], watcher: Watcher, seed: int) -> None:
        self._world, self._senders, self._watcher, self._seed = world, senders, watcher, seed
        self._covered = {name: set[str]() for name in ROUTES}  # the records whose absence a condition has explained
        self._reported: set[Condition] = set()  # the conditions that the operator has cleared in this round
        self._dead_letters: set[DeadLetter] = set()
        self._before = world.disk_fills, world.passed_s  # at the start of the round

    def start(self) -> None:
        """Let the month end, so that every schedule has run once."""
        wait_for(lambda: archives.in_lake(self._world), "a file of the day that is ending")
        self._world.advance(INSTALLATION_S)
        wait_for(lambda: self._world.records(SERVER, "invoices"), "the first run of the monthly job")
        wait_for(lambda: ROUTES["edge"].arrived(self._world), "the first record from the edge node")
        wait_for(lambda: self._recompute().good(), "the first recompute")
        self._eventually(lambda: archives.unmerged(self._world), "merging")
        wait_for(lambda: self._recompute("recent", "--archive").good(), "a recompute from a merged day")

    def play(self, each: Round) -> None:
        world, repairs = self._world, []
        self._before, self._reported = (world.disk_fills, world.passed_s), set()
        for step in each.faults:
            world.trace(f"fault: {step}")
            alerts_before = len(world.receiver.alerts)
            fault = FAULTS[step.operation].apply(world, Random(f"{self._seed} {step}"), step.node)
            pattern = fault.__enter__()
            repairs.append((step, fault))
            self._eventually(lambda: self._unreported(pattern, alerts_before), str(step))  # noqa: B023
        for step in each.actions:
            world.trace(f"action: {step}")
            ACTIONS[step.operation].apply(world, Random(f"{self._seed} {step}"), step.node)
            self._prove_clean_status()
        time.sleep(HOLD_S)
        for step, fault in Random(f"{self._seed} {each}").sample(repairs, len(repairs)):
            world.trace(f"repair: {step}")
            fault.__exit__(None, None, None)
        self._recover()

    def finish(self) -> None:
        """Recover the server with the stored kit, and run the batch jobs, after which no record may be pending."""
        backups.lose_machine(self._world, Random(self._seed), SERVER)
        self._eventually(self._unhealthy, "the restored platform", attend=True)
        self._recompute()
        self._recompute("recent")
        for name, route in ROUTES.items():
            if route.job:
                acknowledged = self._acknowledged(route)
                self._world.hw(SERVER, "run", route.job, "--", MANUAL).good()
                self._attend()
                self._require(self._undelivered(name, acknowledged, may_be_pending=False), name)
        self._recover()

    def _recompute(self, stage: str = "archive", *options: str) -> Done:
        """After retention or a wrong clock, the command may refuse. The target must keep each record either way."""
        done = self._world.hw(SERVER, "stage", "recompute", stage, *options, "--from", "earliest", "--yes")
        self._world.trace(f"  {done.out}{done.err}")
        if done.code:
            self._world.hw(SERVER, "stage", "recompute", "--abort")
        return done

    def _recover(self) -> None:
        """Wait until everything works again, and check the evidence so far."""
        world = self._world
        world.trace("recovery")
        acknowledged = {name: self._acknowledged(route) for name, route in ROUTES.items()}
        sent = self._sent()
        heartbeats, recovered_at = world.receiver.heartbeats, world.now()
        for name, route in ROUTES.items():
            if not route.job:
                self._eventually(lambda: self._not_flowing(route, sent), name)  # noqa: B023
        self._eventually(lambda: self._not_firing(recovered_at), "schedules")
        self._eventually(lambda: self._not_polled(recovered_at), "Modbus")
        if world.near_future > world.now():  # until then, windows stay open and times that ran early are skipped
            world.advance(world.near_future - world.now())
        for name, route in ROUTES.items():
            check = lambda: self._undelivered(name, acknowledged[name], may_be_pending=bool(route.job))  # noqa: B023, E731
            self._eventually(check, name, attend=True)
        self._eventually(self._unhealthy, "health", attend=True)
        self._prove_clean_status()
        self._eventually(lambda: ["none was sent"] * (world.receiver.heartbeats == heartbeats), "heartbeat")
        self._eventually(self._wrong_release, "shop")
        if self._world.has_grants:
            self._eventually(self._wrong_access, "grants and their history")
        self._eventually(lambda: self._watcher.silent() + self._unresolved(), "alerts", attend=True)
        self._require(["shop/journal ran twice at once"] * world.settings.overlap_marker.exists())
        self._require(checker.repeated_runs(workloads.scheduled_runs(world)))
        self._require(archives.wrong_readings(world))
        world.trace(f"  {archives.describe(world)}")
        counts = ", ".join(f"{name} {len(sender.acknowledged)}" for name, sender in self._senders.items())
        covered = {name: len(records) for name, records in self._covered.items() if records}
        world.trace(f"checked on day {world.days:.1f}; acknowledged: {counts}; covered by conditions: {covered}")

    def _prove_clean_status(self) -> None:
        """While the platform reports no condition, a record that is sent now must arrive on every route."""
        sent = self._sent()
        unproven = [route for route in ROUTES.values() if not route.job]
        if self._world.near_future > self._world.now():
            unproven.remove(ROUTES["window"])

        def check() -> list[str]:
            if self._watcher.current():
                return []
            stalled = {route: violations for route in unproven if (violations := self._not_flowing(route, sent))}
            unproven[:] = stalled
            return [violation for violations in stalled.values() for violation in violations]

        self._eventually(check, "a clean status")

    def _sent(self) -> set[str]:
        return {record for sender in self._senders.values() for record in sender.sent}

    def _attend(self) -> None:
        """Act as the operator: acknowledge incidents, back up, remove dead letters, and retry tasks and rollouts.

        The operator learns of a condition only from its alert.
        """
        world = self._world
        conditions = self._watcher.current()
        alerted = [each for each in conditions if each.id in world.receiver.open_alerts]
        only_missed_input = {each.id.partition(":")[0] for each in conditions} == {"stage-missed"}
        self._reported |= set(alerted)
        for condition in alerted:
            node = condition.node or SERVER
            if condition.kind == "incident":
                for unit in condition.affects:
                    world.hw(node, "stage", "ack", unit)
            if timed_out := TIMED_OUT_ROLLOUT.match(condition.text):  # time jumped while the node was deploying
                world.hw(SERVER, "upgrade", *timed_out.groups())
            if condition.id == "faults:access-restored":
                world.hw(node, "access", "resume")
            if condition.id == "offsite:kit":
                backups.store_kit(world, node)
            if condition.id.startswith("backup:"):
                world.hw(node, "backup", f"{world.settings.outside}/", "--keep", "1")
            for topic in set(re.findall(r"[\w.]+\.dlq", condition.text)):
                self._dead_letters.update(workloads.take_dead_letters(world, node, topic))
        if any(condition.kind == "process" or condition.id == "offsite:damage" for condition in alerted):
            world.advance(HOUR)  # these describe past events, and expire
        elif only_missed_input and world.passed_s > self._before[1]:  # a round's first jump would excuse losses
            world.advance(STEP_S)  # the warning expires 30 seconds after the last miss
        for node in world.machines:
            for unit in world.units(node):
                if unit["kind"] == "task" and unit["found"] == "failed":
                    world.hw(node, "run", f"{unit['app']}/{unit['name']}", "--", MANUAL)

    def _acknowledged(self, route: Route) -> set[str]:
        sources = () if route.guarantee.is_sampled else route.sources
        return {record for source in sources for record in self._senders[source].acknowledged}

    def _undelivered(self, name: str, acknowledged: set[str], *, may_be_pending: bool) -> list[str]:
        world, route, covered = self._world, ROUTES[name], self._covered[name]
        pending = route.pending(world)  # first, because a record moves from the topics to the target
        arrived = route.arrived(world)
        sent = {record for source in route.sources for record in self._senders[source].sent}
        self._require(checker.duplicates(route.guarantee, arrived) + checker.inventions(sent, arrived), name)
        covered |= checker.covered_by_dead_letters(route.guarantee, self._dead_letters, self._reported)
        covered |= checker.covered_by_incidents(
            route.guarantee,
            checker.missing(acknowledged, arrived, covered) - pending,
            self._reported,
            disk_was_full=world.disk_fills > self._before[0],
            time_has_passed=world.passed_s > self._before[1],
        )
        missing = checker.missing(acknowledged, arrived, covered)
        return checker.losses(missing, pending) + ([] if may_be_pending else checker.stalls(missing, pending))

    def _not_flowing(self, route: Route, sent_before: set[str]) -> list[str]:
        sources = {copy.id.partition("-")[0] for copy in route.arrived(self._world) if copy.id not in sent_before}
        return [f"no new record of the source {source} arrives" for source in route.sources if source not in sources]

    def _not_firing(self, since: float) -> list[str]:
        runs, now = workloads.scheduled_runs(self._world), self._world.now()
        fired = {run.task for run in runs if since <= datetime.fromisoformat(run.scheduled_at).timestamp() <= now}
        return [f"{task} does not run" for task in TICKS if task not in fired]

    def _not_polled(self, since: float) -> list[str]:
        records, now = self._world.records(SERVER, "power"), self._world.now()
        polled = {record["key"] for record in records if since <= record["ts"] / 1000 <= now}
        return [f"{meter} is not polled" for meter in ("meter-0", "meter-1") if meter not in polled]

    def _unreported(self, pattern: str, alerts_before: int) -> list[str]:
        """An alert that is still open from an overlapping fault counts too, since it is not raised again."""
        receiver = self._world.receiver
        alerts = [*receiver.alerts[alerts_before:], *receiver.open_alerts.values()]
        is_reported = any(re.search(pattern, f"{alert.about} {alert.text}") for alert in alerts)
        return [] if is_reported else [f"no alert that matches {pattern!r} reached the receiver"]

    def _unresolved(self) -> list[str]:
        return [f"the alert {about} was not resolved" for about in list(self._world.receiver.open_alerts)]

    def _unhealthy(self) -> list[str]:
        if remaining := checker.remaining_conditions(self._watcher.current()):
            return remaining
        done = self._world.server.hw("status", "--strict")
        return [f"hw status --strict exits with status {done.code}:\n{done.out}{done.err}"] if done.code else []

    def _wrong_access(self) -> list[str]:
        server = self._world.server
        names = [grant["name"] for grant in server.hw("access", "ls", "--json").good().json["grants"]]
        history = server.hw("events", "--changes", "--subject", "old-token").good().out
        violations = [] if names == ["new-token"] else [f"the grants are {names}"]
        return violations + [
            f"the history lacks `{action}`" for action in ("access add", "access rm") if action not in history
        ]

    def _wrong_release(self) -> list[str]:
        served, current = workloads.request(self._world.settings.shop_port).decode(), self._world.shop_releases[-1]
        return [f"the proxy serves {served} instead of {current}"] if served != current else []

    def _eventually(self, check: Callable[[], list[str]], subject: str, *, attend: bool = False) -> None:
        """Wait until a check has no violations. Its evidence may be unavailable while the platform recovers."""
        deadline = Deadline(RECOVERY_S)
        while True:
            try:
                violations = check()
                if violations and attend:
                    self._attend()
            except ViolationError:
                raise
            except Exception as error:
                violations = [f"cannot collect the evidence: {error!r}"]
            if not violations or deadline.has_passed():
                self._require(violations, subject)
                self._world.trace(f"  ok: {subject}")
                return
            time.sleep(POLL_S)

    def _require(self, violations: Iterable[str], subject: str = "platform") -> None:
        if text := "; ".join(violations):
            raise ViolationError(f"seed {self._seed}, {subject}: {text}")


class ViolationError(AssertionError):
    """The platform broke a promise."""
