"""Reconciles this node's units with the definition of one replicated service, and reports the member's state.

A node without a member gets a unit without instances, which describes the service to its clients.

Restarts are mutually exclusive without a lock service: a member first reports itself as `restarting`, then asks the
others, and proceeds only if all are `synced`. Two members that try at once both back off.
"""

import asyncio
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Any, Protocol

from msgspec.structs import replace

from headworks.config.recipes.definitions import read_record, write_record
from headworks.config.recipes.pins import admin_secret, read_pins
from headworks.config.secrets import referenced_secrets
from headworks.core.cluster.replicas import pending_work, replica_units, serving_run, with_replica, without_restarts
from headworks.core.supervision.dependencies import is_stopped
from headworks.errors import Conflict, Error, Refused
from headworks.host.data_directories import credentials
from headworks.host.process_exit import wait_for_exit
from headworks.host.service_data import check_programs
from headworks.model.cluster.replication import (
    STORE_URL,
    Definition,
    MemberReport,
    MemberState,
    ReplicaMember,
    ServiceHealth,
    Stamp,
)
from headworks.model.events import ReplicaChanged
from headworks.model.health.conditions import Condition
from headworks.model.recipes import bindings
from headworks.model.recipes.provisions import Client
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import State
from headworks.system.context import SystemContext
from headworks.system.loop.tasks import repeat
from headworks.system.requests import validate
from headworks.system.runs import spawn_request
from headworks.system.secrets.distribution import SecretDistribution

RETRY_S = 2.0
FAILED_S = 10.0
COMMIT_S = 60.0
PREPARE_S = 3600.0
CHECK_TIMEOUT_S = 60.0
CHECK_PAUSE_S_MIN, CHECK_PAUSE_S_MAX = 10.0, 60.0
CHECK_PAUSE_FACTOR = 20  # limits the CPU share of an expensive check
STEP_DOWN_S = 90.0
STUCK_S = 60.0  # after this long without any synced member, an update may be the repair
OUTPUT_BYTES_MAX = 1000
Units = dict[str, UnitSpec]


class MemberCatalog(Protocol):
    """What a member reads from the `ReplicaCatalog` that owns it."""

    context: SystemContext
    secrets: SecretDistribution
    definitions: dict[str, Definition]

    @property
    def node(self) -> str:
        """The name of this node; empty outside a cluster."""

    def current(self) -> dict[str, Definition]:
        """The definitions of this cluster."""

    async def accept(self, definition: Definition) -> None:
        """Store a definition durably."""

    def clients(self, definition: Definition) -> list[Client]:
        """All accounts of a service."""

    async def survey(self, recheck: Collection[str] = ()) -> dict[str, ServiceHealth]:
        """The state of all services."""


class LocalMember:
    """This node's part of one service."""

    def __init__(self, catalog: MemberCatalog, name: str) -> None:
        self._catalog, self._context, self._name = catalog, catalog.context, name
        self.wake, self._check_due = asyncio.Event(), asyncio.Event()
        self._check_lock, self._restart_lock = asyncio.Lock(), asyncio.Lock()
        self._run = self._synced_run = self._restarting_run = ""
        self._applied: tuple[Stamp, list[Client]] | None = None
        self._waiting = self._error = ""
        self._accounts: tuple[str, ...] = ()  # in the applied units
        self._stuck_since: float | None = None

    @property
    def _definition(self) -> Definition:
        return self._catalog.definitions[self._name]

    @property
    def _state(self) -> State:
        return self._context.controller.state

    async def follow(self) -> None:
        """Runs until it is cancelled."""
        await self._context.controller.first_turn_done.wait()
        self.on_commit(self._state)
        await asyncio.gather(repeat(self._turn, self.wake), repeat(self.check, self._check_due))

    def on_commit(self, state: State) -> None:
        """Check each new run as soon as it is ready."""
        if (run := serving_run(state, self._definition.unit) if self._member_key() else "") != self._run:
            self._run = run
            self._check_due.set()

    def report(self) -> MemberReport:
        """The current state of the member."""
        definition, state, member_state = self._definition, self._state, self._member_state()
        members = (*definition.members, *definition.former)
        member_id = next((item.id for item in members if definition.member_key(item) == self._member_key()), 0)
        units = sorted(replica_units(state, self._name).values(), key=lambda unit: (unit.kind, unit.name))
        is_applied = self._applied == (definition.stamp, self._catalog.clients(definition))
        reasons = [
            (self._error, True),
            ("" if is_applied else self._waiting or "applying the definition", False),
            *(pending_work(state, unit) for unit in units),
            ("catching up" if member_id and member_state != "synced" else "", False),
        ]
        pending, failed = max(reasons, key=lambda reason: (bool(reason[0]), reason[1]))
        has_accounts = not any(pending_work(state, unit)[0] for unit in units if bindings.ACCOUNTS in unit.env)
        accounts = self._accounts if has_accounts else ()
        return MemberReport(self._catalog.node, member_id, member_state, pending, failed, definition.revision, accounts)

    async def check(self) -> float | None:
        """Run the recipe's `synced` command. Returns the pause until the next check."""
        async with self._check_lock:
            run, started_at = self._run, time.monotonic()
            problem = await self._sync_problem(run) if run else ""
            is_synced = bool(run) and not problem
            self._synced_run, duration_s = run if is_synced else "", time.monotonic() - started_at
        fault = Condition(
            f"replicated:{self._name}:sync",
            f"the member of {self._name} is not in sync with its peers ({problem})",
            command=f"hw logs {self._name}@{self._catalog.node}",
            affects=(self._definition.unit,),
        )
        self._context.controller.conditions.set(fault.id, [fault] if run and not is_synced else [])
        if not is_synced:
            return max(RETRY_S, duration_s) if run else None
        self._stuck_since = None
        return min(CHECK_PAUSE_S_MAX, max(CHECK_PAUSE_S_MIN, CHECK_PAUSE_FACTOR * duration_s))

    async def step_down(self) -> bool:
        """Hand the leader's role to another member. Returns whether this member had it. Raises Conflict."""
        unit, run = self._state.unit(self._definition.unit), self._run
        if not run or unit is None or unit.provides is None or not unit.provides.step_down:
            return False
        if unit.provides.leader and await self._run_hook(unit, unit.provides.leader, run, CHECK_TIMEOUT_S):
            return False
        failure = await self._run_hook(unit, unit.provides.step_down, run, STEP_DOWN_S)
        self._check_due.set()
        if failure:
            reason = failure.strip().rpartition("\n")[2]
            raise Conflict(f"cannot move the leader of {self._name} off {self._catalog.node}: {reason}")
        return True

    async def acquire_restart(self) -> list[MemberReport]:
        """Try to become the one member that restarts. Returns the members that prevent it."""
        async with self._restart_lock:
            if blockers := await self._blockers(recheck=False) or await self._blockers(recheck=True):
                return blockers
            self._restarting_run = self._run
            if blockers := await self._blockers(recheck=False):
                self.release_restart()
            return blockers

    def release_restart(self) -> None:
        """Call this once the restart is committed or abandoned."""
        self._restarting_run = ""

    async def _blockers(self, *, recheck: bool) -> list[MemberReport]:
        health = (await self._catalog.survey([self._name] if recheck else ())).get(self._name)
        others = [member for member in health.members if member.node != self._catalog.node] if health else []
        if self._synced_run or any(member.state not in ("syncing", "restarting") for member in others):
            self._stuck_since = None
        elif self._stuck_since is None:
            self._stuck_since = time.monotonic()
        elif time.monotonic() > self._stuck_since + STUCK_S:
            return [member for member in others if member.state == "restarting"]
        if health is not None and not self._synced_run and len(health.synced) >= health.required:
            return [member for member in others if member.state not in ("synced", "syncing")]
        return [member for member in others if member.state != "synced"]

    def _member_key(self) -> str:
        unit = self._state.unit(self._definition.unit)
        return unit.provides.member if unit is not None and unit.provides is not None else ""

    def _member_state(self) -> MemberState:
        instance = self._state.instances.get(self._definition.unit)
        if self._state.shutting_down or (instance is not None and instance.number and is_stopped(instance)):
            return "stopped"
        services = filter(self._state.unit, self._definition.provision.services)
        if not self._run or not all(serving_run(self._state, name) for name in services):
            return "failed" if self._error else "starting"
        if self._run == self._restarting_run:
            return "restarting"
        return "synced" if self._run == self._synced_run else "syncing"

    async def _sync_problem(self, run: str) -> str:
        """The last line of output from a failed `synced` command; empty if the member is in sync."""
        unit = self._state.unit(self._definition.unit)
        if unit is None or unit.provides is None or not unit.provides.synced:
            return ""
        try:
            output = await self._run_hook(unit, unit.provides.synced, run, CHECK_TIMEOUT_S)
        except Error, OSError, KeyError:
            return "the check cannot be started"
        return output and (output.strip().rpartition("\n")[2] or "the check failed")

    async def _run_hook(self, unit: UnitSpec, command: tuple[str, ...], run: str, timeout_s: float) -> str:
        """Run a command on the host with the unit's environment and user. Returns its output if it fails."""
        platform, spec = self._state.spec or PlatformSpec("", {}), replace(unit, command=command, container=None)
        launch = await asyncio.to_thread(spawn_request.expand, self._context.installation, platform, spec, run)
        options = {"env": launch.env, "cwd": launch.directory, "stderr": subprocess.STDOUT, **credentials(spec)}
        return await _execute(launch.argv, timeout_s, **options)

    async def _recover(self, definition: Definition, unit: UnitSpec) -> None:
        """Stop the member and run the recipe's `recover` command, until it has succeeded once for this recovery."""
        record, home = f"{self._name}.recovered", self._context.home
        if unit.provides is None or read_record(home, record, str) == definition.recovery:
            return
        self._waiting = "recovering"
        await self._stop()
        if failure := await self._run_hook(unit, unit.provides.recover, f"{unit.full_name}#0", PREPARE_S):
            raise Refused(f"the recovery failed: {failure.strip()}")
        await asyncio.to_thread(write_record, home, record, definition.recovery)

    async def _turn(self) -> float | None:
        definition = self._definition
        if not definition.removed and (not self._catalog.node or self._name not in self._catalog.current()):
            return None  # the units of a node that has left its cluster keep running
        try:
            is_settled = await self._reconcile(definition)
            self._error = ""
        except (Error, OSError) as error:
            is_settled, self._error = False, str(error) or "the change was not committed in time"
        text = f"{self._name} is not up to date: {self._error or self._waiting}"
        fault = Condition(f"replicated:{self._name}", text, command="hw service ls", affects=(definition.unit,))
        self._context.controller.conditions.set(fault.id, [fault] if self._error or self._waiting else [])
        return None if is_settled else FAILED_S if self._error else RETRY_S * random.uniform(0.5, 1.5)

    async def _reconcile(self, definition: Definition) -> bool:
        """Returns whether nothing remains to be done."""
        clients, member = self._catalog.clients(definition), self._own_member(definition)
        if definition.removed:
            await self._stop()
            pin = read_pins(self._context.home).get(self._name)
            if pin is not None and pin.member.startswith(definition.cluster_id):
                await self._run_job(0)
            self._applied, self._waiting = (definition.stamp, clients), ""
            return True
        usable = await self._fetch_secrets(definition, clients, is_member=member is not None)
        key = definition.member_key(member) if member else ""
        if self._member_key() not in ("", key):
            if member is None and not definition.forced and not await self._is_replaced():
                self._waiting = "leaving when the other members are up to date"
                return False
            await self._stop()
            await self._run_job(0)
        units = await self._prepared(definition, member) if member else {}
        if definition.recovery and member in definition.founders:
            await self._recover(definition, units[definition.unit])
        main = units.get(definition.unit) or UnitSpec(
            "main", self._name, "service", ("true",), "/", here=(), uses_topics=False, replica_of=self._name
        )
        granted = await self._granted(clients)
        provides = replace(main.provides or definition.provision, member=key, clients=usable, granted=granted)
        desired = bindings.with_accounts(units | {definition.unit: replace(main, provides=provides)})
        if definition is not self._definition or not await self._update(desired, usable):
            return False
        if missing := [client.secret for client in clients if client not in usable]:
            raise Refused(f"no reachable node has the secret {missing[0]}")
        self._applied = definition.stamp, clients
        return len(granted) == len(clients)

    def _own_member(self, definition: Definition) -> ReplicaMember | None:
        node, members = self._catalog.node, self._context.nodes.members
        member = next((member for member in definition.members if member.node == node), None)
        if member is None or members is None or definition.member_key(member) == self._member_key():
            return member
        if node not in members.seen or members.seen[node].member.joined_at != member.joined_at:
            hint = f"run `{definition.managed_by or f'hw service replace {self._name} {node}'}`"
            raise Refused(f"member {member.id} belongs to an earlier node named {node}", hint=hint)
        return member

    async def _fetch_secrets(
        self, definition: Definition, clients: list[Client], *, is_member: bool
    ) -> tuple[Client, ...]:
        """Returns the clients whose passwords are available."""
        secrets = self._catalog.secrets
        recipe = definition.files.get("recipe.yaml", b"").decode(errors="replace")
        optional = referenced_secrets((definition.settings, recipe)) if is_member else set()
        names = {admin_secret(self._name), *optional, *(client.secret for client in clients)}
        is_new = self._state.unit(definition.unit) is None  # a removed service may have left an old password
        if missing := sorted(name for name in names if is_new or not secrets.files.copy(name).exists):
            await secrets.request(missing)
        if not secrets.files.copy(admin_secret(self._name)).exists:
            raise Refused(f"no reachable node has the secret {admin_secret(self._name)}")
        return tuple(client for client in clients if secrets.files.copy(client.secret).exists)

    async def _is_replaced(self) -> bool:
        health = (await self._catalog.survey()).get(self._name)
        return health is not None and not any(member.pending for member in health.members)

    async def _granted(self, clients: list[Client]) -> tuple[str, ...]:
        """An account stays granted, so that a client starts without the other nodes after a reboot."""
        unit, names = self._state.unit(self._definition.unit), {client.unit for client in clients}
        granted = names.intersection(unit.provides.granted if unit and unit.provides else ())
        health = (await self._catalog.survey()).get(self._name) if granted != names else None
        if health is not None and len(health.synced) >= health.required:
            granted |= names.intersection(*(member.accounts for member in health.members if member.state == "synced"))
        return tuple(sorted(granted))

    async def _prepared(self, definition: Definition, member: ReplicaMember) -> Units:
        def read() -> Units:
            record = read_record(self._context.home, f"{self._name}.units", tuple[Stamp, Units])
            stamp, units = record or (None, Units())
            if stamp != definition.stamp:
                raise Refused("the definition changed during the installation")
            check_programs(self._context.home, units[definition.unit], self._name)
            return units

        with suppress(Refused):
            return read()
        self._waiting = "installing"
        await self._run_job(member.id)
        return read()

    async def _run_job(self, member_id: int) -> None:
        argv = [sys.executable, "-m", "headworks.operations.services.member", self._context.home, self._name]
        env = {**os.environ, "PATH": self._context.installation.path}
        forget_error = asyncio.get_running_loop().call_later(FAILED_S, setattr, self, "_error", "")
        job = asyncio.create_task(_execute([*argv, str(member_id)], PREPARE_S, env=env, cwd="/"))
        try:  # a retry that lasts is making progress
            while not job.done():
                if member_id and self._definition.removed:  # a slow download must not delay the removal
                    raise Refused("the service was removed during the installation")
                await asyncio.wait([job], timeout=RETRY_S)
            if failure := job.result():
                raise Refused(failure)
        finally:
            forget_error.cancel()
            job.cancel()
            await asyncio.wait([job])

    async def _update(self, desired: Units, clients: Sequence[Client]) -> bool:
        """Apply the units, and return True, unless a restart has to wait for other members."""
        old, new = self._state.unit(self._definition.unit), desired[self._definition.unit]
        changes_store = old is not None and old.env.get(STORE_URL) != new.env.get(STORE_URL)  # all members must move
        applied = desired if self._definition.forced or changes_store else without_restarts(self._state, desired)
        await self._commit(applied)
        blockers = await self._outdated_followers() or await self.acquire_restart() if applied != desired else []
        if applied != desired and not blockers:
            try:
                await self._commit(applied := desired)
            finally:
                self.release_restart()
        if all(
            applied[name].env.get(bindings.ACCOUNTS) == desired[name].env.get(bindings.ACCOUNTS) for name in desired
        ):
            self._accounts = tuple(client.unit for client in clients)
        self._waiting = f"waiting to restart ({blockers[0].node} is {blockers[0].state})" if blockers else ""
        return not blockers

    async def _outdated_followers(self) -> list[MemberReport]:
        """A leader restarts last, so that an update causes one switchover."""
        definition, unit = self._definition, self._state.unit(self._definition.unit)
        if unit is None or unit.provides is None or not unit.provides.leader or not self._synced_run:
            return []
        if await self._run_hook(unit, unit.provides.leader, self._run, CHECK_TIMEOUT_S):
            return []
        return [
            member
            for member in (await self._catalog.survey())[self._name].members
            if member.node != self._catalog.node
            and (member.revision < definition.revision or (member.pending and not member.failed))
        ]

    async def _stop(self) -> None:
        await self._commit({})

        def has_stopped(state: State) -> bool:
            return all(state.unit(name) or name not in state.instances for name in self._definition.provision.units)

        await self._context.controller.until(has_stopped, PREPARE_S)

    async def _commit(self, units: Units) -> None:
        context, identity = self._context, self._context.nodes.identity
        if replica_units(self._state, self._name) == units:
            return
        event = ReplicaChanged(self._name, units, identity.platform if identity else "")
        async with context.controller.applying:
            before, limits = self._state, context.store.limits
            for unit in filter(None, map(before.unit, units)):
                if unit.replica_of != self._name and not self._definition.is_origin(self._own_member(self._definition)):
                    raise Refused(f"a unit named {unit.name} exists", hint="rename it in platform.yaml")
            spec, now = with_replica(before, event), context.clock.now()
            if problem := await asyncio.to_thread(validate.problem_of, before, spec, now, limits.value_bytes_max):
                raise Refused(problem)
            await context.controller.ask(event, lambda state: replica_units(state, self._name) == units, COMMIT_S)
            await context.boot_connection.stops.applied(before.spec, spec)


async def _execute(argv: Sequence[str], timeout_s: float, **options: Any) -> str:
    """Run a command and kill its remaining children. Returns its output if it fails, otherwise an empty string."""
    with tempfile.TemporaryFile() as output:
        process = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=output, start_new_session=True, **options)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await wait_for_exit(process.pid)
        finally:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(process.pid, signal.SIGKILL)
            status = await asyncio.to_thread(process.wait)
        output.seek(0)
        return (output.read(OUTPUT_BYTES_MAX).decode(errors="replace") or f"exit status {status}") if status else ""
