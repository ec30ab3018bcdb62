"""The steps of `hw service upgrade`.

    preparing   hold the clients, dump, stop the server, set its data aside    interrupted: undone and repeated
    switching   pin and apply the new version, load, wait for readiness        interrupted: repeated
    reverting   after a failure: return to the old data and version            interrupted: repeated
    committed   release the clients

Holds are durable, so no bound unit writes between the dump and the commit, even across a power cut.
"""

import time
from collections.abc import Sequence
from functools import partial

import msgspec
from msgspec.structs import replace

from headworks.client import OUTAGE_TIMEOUT_S, Answer, Client, name_of
from headworks.client.responses import Request, Units, UnitShape
from headworks.config import Checks, Loaded, load, plan
from headworks.config.reading.applied_from import applied_from
from headworks.config.recipes.pins import Pin, PinnedPrograms, read_pins, write_pin
from headworks.config.recipes.provisioning import provision
from headworks.errors import Error, Refused, Unavailable
from headworks.home import Layout
from headworks.host.data_directories import DataDirectory
from headworks.host.service_data import upgrade_file
from headworks.model.recipes.bindings import clients_of
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.names import EVERY, short
from headworks.operations.applied_files import edited, note_files
from headworks.operations.procedures import Procedure, Progress, await_request
from headworks.operations.services.packages import install_pinned, newest_version
from headworks.operations.services.removal import uninstall_if_unused
from headworks.operations.services.upgrade_data import UpgradeData, UpgradeRecord, choose_method


def upgrade_service(
    client: Client, platform: PlatformSpec, unit: UnitSpec, version: str, show: Progress, *, abort: bool = False
) -> Answer:
    """Start, resume or abort an upgrade, and return `hw.service_upgrade/1`. A failed upgrade is rolled back."""
    with Procedure.open(upgrade_file(client.home, unit.name), UpgradeRecord, "service upgrade", show) as procedure:
        upgrade = _Upgrade(client, platform, unit, procedure)
        return upgrade.abort() if abort else upgrade.run(version)


class _Upgrade:
    def __init__(
        self, client: Client, platform: PlatformSpec, unit: UnitSpec, procedure: Procedure[UpgradeRecord]
    ) -> None:
        assert unit.provides is not None
        self._client, self._home, self._procedure = client, client.home.absolute(), procedure
        self._platform, self._unit, self._name, self._provision = platform, unit, unit.name, unit.provides
        self._data_dir = DataDirectory(self._home, unit) if unit.data else None
        self._report = procedure.report
        is_clustered = (self._home / Layout.NODE_IDENTITY).exists()
        self._all_nodes = Client(self._home, away_s=OUTAGE_TIMEOUT_S, node=EVERY if is_clustered else None)

    def run(self, version: str) -> Answer:
        if (record := self._procedure.record) is None:
            record = self._plan(version)
            if record.old == record.new:
                return self._result(record)
        elif version and not f"{record.new.programs.version}.".startswith(f"{version}."):
            message = f"cannot upgrade {self._name}: its upgrade to {record.new.programs.version} is unfinished"
            raise Refused(message, hint=f"run `hw service upgrade {self._name}` first")
        else:
            self._load()
            self._report(f"resuming the upgrade of {self._name}")
        steps = {"preparing": self._prepare, "switching": self._switch, "committed": self._finish}
        try:
            if record.phase == "reverting":
                raise Error("the previous attempt failed")
            self._procedure.run(record, {name: partial(step, record) for name, step in steps.items()})
        except (Error, OSError) as error:
            if record.phase in ("", "committed"):
                raise
            self._report(f"rolling back: {error}")
            self._revert(record)
            hint = f"it runs the old version with its data; see `hw logs {self._name}`"
            raise Error(f"cannot upgrade {self._name}: {error}", hint=hint) from None
        uninstall_if_unused(self._home, record.old.programs)
        return self._result(record)

    def abort(self) -> Answer:
        if (record := self._procedure.record) is not None and record.phase == "committed":
            message = f"cannot abort the upgrade of {self._name}: clients may have written to the new version"
            raise Refused(message, hint=f"run `hw service upgrade {self._name}` to finish it")
        self._load()
        self._procedure.abort(self._revert)
        assert record is not None
        return self._result(replace(record, new=record.old, method="restart"))

    def _plan(self, version: str) -> UpgradeRecord:
        """Validate and download while the service keeps running."""
        old = read_pins(self._home).get(self._name)
        applied = msgspec.convert(self._client.config()["spec"], PlatformSpec)
        changes = plan(applied, self._load().spec).changes
        if old is None or any(change.step != "none" and change.unit not in self._provision.units for change in changes):
            raise Refused(f"cannot upgrade {self._name}: the configuration has changed", hint="run `hw apply` first")
        _, new = self._load({self._name: version}).provisioning.services[self._name]
        if new.programs.packages and not new.programs.jars:
            server, *others = new.programs.packages
            exact = f"{server.partition('=')[0]}={newest_version(self._home, new.programs, self._report)}"
            new = replace(new, programs=PinnedPrograms.from_packages([exact, *others], new.programs.apt))
        is_running = any(row["pid"] for row in self._instances() if name_of(row) == self._unit.full_name)
        method = choose_method(self._data_dir, old, new, is_running=is_running)
        install_pinned(self._home, new.programs, self._report)
        timestamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        return UpgradeRecord(self._name, old, new, method, timestamp, [] if method == "restart" else self._clients())

    def _clients(self) -> list[str]:
        """The bound instances on all nodes, except those that the user holds."""
        bound = {client.unit for client in clients_of(self._platform.units, self._unit.full_name)}
        remote = {client.unit for client in self._provision.remote_clients}
        response = self._all_nodes.fetch(Units, "GET", "/v1/units") if remote else None
        if response and any(not node.get("edge") for node in response.get("unreachable") or ()):
            message = f"cannot upgrade {self._name}: bound units may be running on an unreachable node"
            raise Unavailable(message, hint="see `hw node ls`")
        return [
            name_of(row)
            for units, rows in ((bound - remote, self._instances()), (remote, response["units"] if response else []))
            for row in rows
            if f"{row['app']}/{row['name']}" in units and row["wanted"] != "held"
        ]

    def _prepare(self, record: UpgradeRecord) -> None:
        self._request("hold", record.clients)
        if data := self._data(record):
            self._restore_data(data)
            if data.previous.exists():  # the copy of an interrupted attempt may be out of date
                record.timestamp += "-2"
                self._procedure.enter(record, "preparing")
                data = self._data(record)
        if data and record.method == "dump":
            self._start()
            self._report(f"dumping {self._name}")
            run = next(row["run"] for row in self._instances() if name_of(row) == self._unit.full_name)
            if run is None:
                raise Error(f"cannot dump {self._name}: it has stopped", hint=f"see `hw why {self._name}`")
            data.dump(self._platform, run)
        self._request("hold", self._provision.services)
        if data:
            data.set_aside()

    def _switch(self, record: UpgradeRecord) -> None:
        self._report(f"starting {self._name} {record.new.programs.version}")
        self._apply(record.new)
        self._start()

    def _revert(self, record: UpgradeRecord) -> None:
        if record.phase != "preparing":
            self._procedure.enter(record, "reverting")
            self._request("hold", self._provision.services)
        if data := self._data(record):
            self._restore_data(data)
        if record.phase == "reverting":
            self._apply(record.old)
        self._finish(record)

    def _restore_data(self, data: UpgradeData) -> None:
        if data.previous.exists():
            self._request("hold", self._provision.services)
        data.put_back()

    def _finish(self, record: UpgradeRecord) -> None:
        """End the upgrade before waiting, so that a unit that cannot start does not leave it unfinished."""
        requests = [self._client.ask("unhold", self._provision.services)] if self._provision.services else []
        if record.clients:
            clients = (self._client, self._all_nodes)
            existing = {name_of(row) for client in clients for row in client.fetch(Units, "GET", "/v1/units")["units"]}
            if missing := sorted(set(record.clients) - existing):
                self._report(f"cannot find {', '.join(missing)}; use `hw unhold` if they return")
            if names := sorted(existing.intersection(record.clients)):
                requests.append(self._client.ask("unhold", names))
        self._procedure.finish()
        try:
            for request in requests:
                self._wait(request)
        except Error as error:
            outcome = "upgraded" if record.phase == "committed" else "rolled back"
            raise Error(f"{self._name} was {outcome}, but {error.message}", hint="see `hw status`") from None

    def _start(self) -> None:
        if services := self._provision.services:
            self._client.ask("unhold", services)  # not awaited: unlike `start`, it fails during a restart backoff
            self._request("start", services)

    def _apply(self, pin: Pin) -> None:
        install_pinned(self._home, pin.programs, self._report)
        write_pin(self._home, self._name, pin)
        loaded = self._load()
        provision(self._home, loaded.provisioning)
        self._client.apply(msgspec.to_builtins(loaded.spec))
        note_files(self._home, loaded)
        self._provision = loaded.spec.units[self._unit.full_name].provides or self._provision

    def _load(self, upgrades: dict[str, str] | None = None) -> Loaded:
        source = applied_from(self._home)
        if (problem := edited(self._home, source.digest)) or not source.layers:
            raise Refused("the configuration files differ from the applied ones", hint=problem or "run `hw apply`")
        return load(source.layers, checks=replace(Checks.here(self._home), upgrades=upgrades or {}))

    def _instances(self) -> list[UnitShape]:
        return list(self._client.fetch(Units, "GET", "/v1/units")["units"])

    def _request(self, verb: str, targets: Sequence[str]) -> None:
        if targets:
            self._wait(self._client.ask(verb, targets))

    def _wait(self, request: Request) -> None:
        request = await_request(self._client, request)
        if request["status"] != "done":
            raise Error(request["result"] or f"cannot {request['verb']} {', '.join(map(short, request['targets']))}")

    def _data(self, record: UpgradeRecord) -> UpgradeData | None:
        return UpgradeData(self._data_dir, record) if self._data_dir and record.method != "restart" else None

    def _result(self, record: UpgradeRecord) -> Answer:
        data = self._data(record)
        return {
            "schema": "hw.service_upgrade/1",
            "service": self._name,
            "changed": record.old != record.new,
            "from": record.old.programs.version,
            "to": record.new.programs.version,
            "old_data": str(data.previous) if data else None,
        }
