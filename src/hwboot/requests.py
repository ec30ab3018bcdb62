"""Boot's operations. The socket is in `server`, the message format in `wire`, the shutdown in `shutdown`."""

from __future__ import annotations

import os
import signal
import time

import hwboot
from hwboot import notify_socket, proc, wire
from hwboot.home_path import MISSING_PATH, locate_home
from hwboot.leases import Leases
from hwboot.listeners import address_of, close_listener, open_listener
from hwboot.loop import Loop, log
from hwboot.run_records import platform_down, platform_start, remove
from hwboot.run_states import ENDED, SYSTEM, Run
from hwboot.runs import Runs
from hwboot.server import Client, Server
from hwboot.shutdown import Shutdown
from hwboot.stop_targets import signal_number
from hwboot.system_process import System
from hwboot.type_hints import Any
from hwboot.wire import RequestError

Fields = dict[str, Any]


class RequestHandler:
    """Handles requests, and wires the parts of boot together."""

    def __init__(self, home: str, loop: Loop, runs: Runs, lock: int) -> None:
        self._directory, self._lock = home + "/runtime/boot", lock
        self._loop, self._runs = loop, runs
        self._started_at = time.time()
        self._platform_start = platform_start(self._directory + "/platform_start")
        self._shutdown = Shutdown(loop, runs, self._finish)
        self._system = System(runs)
        self._leases = Leases(runs)
        self._server = Server(self._directory + "/sock", loop, self._handle_request)
        loop.after_pass[:0] = [self._server.flush, runs.clean]  # send events before cleaning up
        runs.on_event, runs.on_end, runs.on_hang = self._server.publish, self._on_end, self._on_hang
        loop.on_signal(signal.SIGCHLD, runs.reap)
        loop.on_signal(signal.SIGTERM, self.shutdown)
        loop.on_signal(signal.SIGINT, self.shutdown)
        loop.on_signal(signal.SIGHUP, lambda: None)
        self._shutdown.notify_systemd(f"READY=1\nMAINPID={os.getpid()}")

    def begin(self) -> None:
        self._runs.reap()  # children that ended before the handler for SIGCHLD was set
        self._system.start()

    # Requests

    def _handle_request(self, client: Client, message: Fields) -> Fields:
        self.check_home()
        self._runs.pipes.collect()
        operation = getattr(self, "_op_" + message["op"], None)
        if operation is None:
            raise RequestError("Refused", "unknown_op", f"cannot perform {message['op']!r}: unknown operation")
        fields: Fields = operation(client, message)
        return fields

    def _run(self, message: Fields) -> Run:
        run = self._runs.runs.get(str(message.get("run")))
        if run is None or run.spec["kind"] == SYSTEM:
            raise RequestError("NotFound", "no_such_run", f"cannot find the run {message.get('run')!r}")
        return run

    def _units(self) -> list[Run]:
        return [run for run in self._runs.runs.values() if run.spec["kind"] != SYSTEM]

    def _op_hello(self, client: Client, message: Fields) -> Fields:
        return {
            "wire": wire.WIRE, "version": hwboot.VERSION, "pid": os.getpid(), "boot_id": proc.boot_id(),
            "started_at": self._started_at, "platform_start": self._platform_start, "closing": self._shutdown.has_begun,
            "system": self._system.status(), "guarded": self._shutdown.guarded,
            "stop_command": True,  # older boots support only signals
            "leases": self._leases.can_be_kept,
            "cloexec": True,  # units do not inherit sockets that were passed with a request; older boots leaked them
        }  # fmt: skip

    def _op_check(self, client: Client, message: Fields) -> Fields:
        collector = self._runs.pipes.collector
        pid, failures = collector.check(), {"system": self._system.failure, "collector": collector.failure}
        return {"collector": pid, "failures": {name: failure for name, failure in failures.items() if failure}}

    def _op_spawn(self, client: Client, message: Fields) -> Fields:
        (result,) = self._spawn([message])
        if isinstance(result, RequestError):
            raise result
        return result

    def _op_spawn_many(self, client: Client, message: Fields) -> Fields:
        results = self._spawn(message["specs"])
        replies = [
            {"ok": False, "error": result.body} if isinstance(result, RequestError) else result for result in results
        ]
        return {"results": [{"ok": True, **result} for result in replies]}

    def _spawn(self, specs: list[Any]) -> list[Fields | RequestError]:
        """Start each run that boot does not already know."""
        new: dict[str, Fields] = {}
        requested: list[str | RequestError] = []
        for raw_spec in specs:
            try:
                spec = wire.spawn_spec(raw_spec)
                if spec["run"] not in self._runs.runs and spec["run"] not in new:
                    new[spec["run"]] = self._prepare_spec(spec)
                requested.append(spec["run"])
            except RequestError as error:
                requested.append(error)
        self._leases.set({name: spec["lease_until"] for name, spec in new.items() if spec["lease_until"]})
        started = dict(zip(new, self._runs.start_many(list(new.values())), strict=True))
        results: list[Fields | RequestError] = []
        for name in requested:
            run = name if isinstance(name, RequestError) else started.get(name) or self._runs.runs[name]
            results.append(run if isinstance(run, RequestError) else self._spawn_reply(run, already=name not in new))
            new.pop(str(name), None)  # a run that is listed twice starts once
        return results

    def _prepare_spec(self, spec: Fields) -> Fields:
        """Check that a run can start now, and add the addresses of its listeners to the spec."""
        signal_number(spec["stop"]["signal"])
        if self._shutdown.has_begun:
            raise RequestError("Unavailable", "closing", f"cannot start {spec['run']}: the platform is shutting down")
        if spec["kind"] == SYSTEM:
            raise wire.refused("cannot start a second system process")
        if spec["lease_until"]:
            self._leases.check(spec["run"], spec["lease_until"])
        for name in spec["listeners"]:
            if name not in self._runs.listeners:
                raise RequestError("NotFound", "no_listener", f"cannot start {spec['run']}: unknown listener {name!r}")
        spec["listens"] = {name: address_of(self._runs.listeners[name]) for name in spec["listeners"]}
        return spec

    @staticmethod
    def _spawn_reply(run: Run, *, already: bool) -> Fields:
        started = {"started_at": run.started_at, "started_mono": run.started_mono}
        reply = {"pid": run.pid, "start_ticks": run.start_ticks, **started, "already": already}
        return {**reply, "ended": run.ended} if run.ended else reply

    def _op_stop(self, client: Client, message: Fields) -> Fields:
        number, grace_s = message.get("signal"), message.get("grace_s")
        self._runs.stop(self._run(message), signal_number(number) if number else None, grace_s and float(grace_s))
        return {}

    def _op_set_stop(self, client: Client, message: Fields) -> Fields:
        """Update the stop settings of runs, and the `env` of their stop commands. Ended runs are ignored."""
        for name, stop in message["runs"].items():
            if run := self._runs.runs.get(name):
                run.env = (message.get("env") or {}).get(name, run.env)
                self._runs.set_stop(run, stop)
        return {}

    def _op_lease(self, client: Client, message: Fields) -> Fields:
        """Set the lease expiry of runs (CLOCK_BOOTTIME); 0 kills them now. Ended runs are ignored."""
        self._leases.renew({name: float(until) for name, until in message["runs"].items()})
        return {}

    def _op_signal(self, client: Client, message: Fields) -> Fields:
        run, number = self._run(message), signal_number(message["signal"])
        tree = proc.Processes(self._runs.home).of(run) if message.get("tree") else [(run.pid, run.start_ticks)]
        proc.signal_all(tree, number)
        return {}

    def _op_extend(self, client: Client, message: Fields) -> Fields:
        notify_socket.extend(self._runs, self._run(message), float(message["seconds"]))
        return {}

    def _op_list(self, client: Client, message: Fields) -> Fields:
        listening = {name: address_of(listener) for name, listener in self._runs.listeners.items()}
        orphans = sorted(proc.orphans(self._runs.mains, self._runs.pipes.own))
        runs = [run.status() for run in self._units()]
        return {"runs": runs, "seq": self._runs.seq, "listeners": listening, "orphans": orphans}

    def _op_forget(self, client: Client, message: Fields) -> Fields:
        for run in [self._runs.runs[name] for name in message["runs"] if name in self._runs.runs]:
            if run.state == ENDED:
                self._runs.forget(run)
        return {}

    def _op_subscribe(self, client: Client, message: Fields) -> Fields:
        """Replay the retained events since `after` behind the reply, then stream new ones."""
        retained = [event for run in self._units() for event in run.events.values()]
        if self._shutdown.has_begun:
            retained.append(self._shutdown_event)
        missed = [event for event in retained if event["seq"] > (message.get("after") or 0)]
        client.subscribed = True
        return {"seq": self._runs.seq, "then": sorted(missed, key=lambda event: int(event["seq"]))}

    def _op_listen(self, client: Client, message: Fields) -> Fields:
        """Hold a listening socket: a new one, or a duplicate that the client sends with the request."""
        name, received = str(message["name"]), client.sockets.pop(0) if client.sockets else None
        if name not in self._runs.listeners:
            self._runs.listeners[name] = received or open_listener(str(message.get("address")))
        listener = self._runs.listeners[name]
        return {"address": address_of(listener), "socket": listener if message.get("duplicate") else None}

    def _op_unlisten(self, client: Client, message: Fields) -> Fields:
        if listener := self._runs.listeners.pop(message["name"], None):
            close_listener(listener)
        return {}

    def _op_system(self, client: Client, message: Fields) -> Fields:
        self._system.command(str(message.get("action")))
        return {"system": self._system.status()}

    def _op_shutdown(self, client: Client, message: Fields) -> Fields:
        self.shutdown()
        return {}

    # Run exits and shutdown

    def _on_end(self, run: Run) -> None:
        if run.spec["kind"] == SYSTEM:
            self._system.ended(run)
        self._shutdown.ended(run)

    def _on_hang(self, run: Run) -> None:
        if run.spec["kind"] == SYSTEM:
            self._system.hangs(run)

    def check_home(self) -> None:
        """Shut down if the home was moved or removed: `hw` could not reach our runs, and would duplicate them."""
        if self._follow_home():
            self.shutdown()
        elif not self._shutdown.has_begun:
            self._server.restore_file()

    def _follow_home(self) -> bool:
        """Switch to the home's new path if it has moved. The old one may belong to another boot by now."""
        path = locate_home(self._runs.home, self._lock)
        if path == self._runs.home:
            return False
        log("home directory removed; shutting down" if path == MISSING_PATH else f"home moved to {path}; shutting down")
        self._runs.move(path)
        self._directory = path + "/runtime/boot"
        for run in self._system.living:  # it would keep writing to the old path
            proc.signal_all([(run.pid, run.start_ticks)], signal.SIGKILL)
        return True

    def shutdown(self) -> None:
        self._follow_home()
        if not self._shutdown.has_begun:
            log("shutdown")
            self._system.held = True
            self._runs.seq += 1
            self._shutdown_event = {"seq": self._runs.seq, "event": "shutdown"}
            self._server.publish(self._shutdown_event)
            self._shutdown.begin()

    def _finish(self) -> None:
        self._loop.running = False  # first, so that an error below cannot prevent the exit
        platform_down(self._directory + "/platform_start")
        for listener in self._runs.listeners.values():
            close_listener(listener)
        self._server.flush()
        remove(self._directory + "/sock")
        remove(self._directory + "/pid")
        log("shutdown complete")
