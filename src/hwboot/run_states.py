"""The states of a run, and how a run ends. Pure: no clock, no processes.

A run has ended when *none* of its processes is left, not when its main process died. The way there is the table `WAY`;
nothing else changes a run's state. The words in it are done by `runs`:

    ask       send the stop signal and SIGCONT to the main process and its group; "late" comes after the grace
    shorten   a second stop may only bring the end of the grace nearer
    ask_rest  the main process is gone: ask the others that were not asked yet (`stop_targets`); "gone" when no process
              is left (the usual case)
    kill      SIGKILL to every process of the run, again and again until none is left
    tell      the run has ended: remember it and send the event to all subscribers

`hopeless` means that even SIGKILL did not help for a long time (a process stuck in the kernel): tell, and go on.
"""

from __future__ import annotations

from hwboot.type_hints import Any

STATES = ("running", "stopping", "killing", "leftovers", "clearing", "ended")
RUNNING, STOPPING, KILLING, LEFTOVERS, CLEARING, ENDED = STATES
SYSTEM = "system"  # the kind of the one run that boot starts by itself

_ = ""
INPUTS = ("stop", "late", "exited", "gone", "hopeless")
WAY = {
    # state      stop                    late                exited                   gone             hopeless
    RUNNING:   ((STOPPING, "ask"),      (RUNNING, _),       (LEFTOVERS, "ask_rest"), (RUNNING, _),    (RUNNING, _)),
    STOPPING:  ((STOPPING, "shorten"),  (KILLING, "kill"),  (LEFTOVERS, "ask_rest"), (STOPPING, _),   (STOPPING, _)),
    KILLING:   ((KILLING, _),           (KILLING, "kill"),  (CLEARING, "kill"),      (KILLING, _),    (ENDED, "done")),
    LEFTOVERS: ((LEFTOVERS, "shorten"), (CLEARING, "kill"), (LEFTOVERS, _),          (ENDED, "done"), (LEFTOVERS, _)),
    CLEARING:  ((CLEARING, _),          (CLEARING, "kill"), (CLEARING, _),           (ENDED, "done"), (ENDED, "done")),
    ENDED:     ((ENDED, _),             (ENDED, _),         (ENDED, _),              (ENDED, _),      (ENDED, _)),
}  # fmt: skip
assert set(WAY) == set(STATES) and all(len(row) == len(INPUTS) for row in WAY.values())


class Run:
    """One execution: what was asked for, what is found, what was last said about it."""

    def __init__(self, spec: dict[str, Any]) -> None:
        self.name: str = spec["run"]
        self.spec = spec  # without env and argv: those are only needed to start it
        self.state = RUNNING
        self.pid = self.start_ticks = 0  # the main process
        self.session = self.session_start = 0  # the first process: it leads the session
        self.started_at = self.started_mono = 0.0
        self.adopted = False  # not our child: its exit code cannot be known
        self.code: int | None = None
        self.signal: int | None = None
        self.known = True
        self.error = ""  # why the program never came to run, if so
        self.events: dict[str, dict[str, Any]] = {}  # the last event of each kind, for later subscribers
        self.left: set[tuple[int, int]] = set()  # (pid, start) of processes that outlived the main process
        self.heard_at = 0.0  # last sign of life, for the watchdog
        self.misses = 0
        self.asked_at = self.until = 0.0  # the grace: from, to (monotonic)
        self.asked: set[tuple[int, int]] = set()  # (pid, start) of processes that got the stop signal
        self.asked_ticks, self.asked_group = 0, False  # since when, and whether the whole process group got it
        self.env: dict[str, str] = {}  # for its stop command, if it has one
        self.by_command = False  # the stop command was to end it, and no signal was sent yet
        self.command = 0, 0  # (pid, start) of that command
        self.lease_is_over = False  # it was killed for that
        self.cut = False  # its main process alone was asked, did not end in time and was killed
        self.timer: list[Any] | None = None
        self.ears: dict[str, Any] = {}  # what is open on behalf of this run: sockets, pipes, its pidfd

    def step(self, what: str) -> str:
        """Take one input; return the word of what to do now."""
        self.state, word = WAY[self.state][INPUTS.index(what)]
        return word

    @property
    def rank(self) -> float:
        return float(self.spec["stop"]["rank"])

    @property
    def ended(self) -> dict[str, Any] | None:
        return self.events.get("ended")

    @property
    def status_text(self) -> str:
        return str(self.events.get("status", {}).get("text", ""))

    def status(self) -> dict[str, Any]:
        """The run as `list` shows it."""
        return {
            "run": self.name, "pid": self.pid, "start_ticks": self.start_ticks, "started_at": self.started_at,
            "state": self.state, "ready": "ready" in self.events, "status": self.status_text,
            "kind": self.spec["kind"], "dir": self.spec["dir"], "rank": self.rank, "adopted": self.adopted,
            "ended": self.ended, "stop": {name: value for name, value in self.spec["stop"].items() if value != []},
        }  # fmt: skip

    def end(self, now: float, ran_s: float, oom: bool) -> dict[str, Any]:
        """The fields of its `ended` event."""
        return {
            "pid": self.pid, "code": self.code, "signal": self.signal, "known": self.known, "error": self.error,
            "oom": oom, "started_at": self.started_at, "ended_at": now, "ran_s": round(ran_s, 6),
            "survivors_killed": len(self.left - {self.command}),
            **({"lease_is_over": True} if self.lease_is_over else {}),
        }  # fmt: skip


def wait_before_restart_s(failures: int, wait_s_max: float) -> float:
    """How long the system process stays away after its n-th failure in a row: 0.1 s, doubled each time, to a limit."""
    return min(wait_s_max, 0.05 * 2.0 ** min(failures, 16)) if failures else 0.0
