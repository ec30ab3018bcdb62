"""The language of the core stories in `tests/stories/core/*.txt`.

A story is a list of blocks that are applied to one platform. A block is a command, a line `----`, and the expected
output. `#` starts a comment. `REWRITE_STORIES=1` regenerates the output; review the diff before committing.

    want service|task NAME [key=value …]   configure a unit (keys below); lines before one `----` go together
    want pool NAME SLOTS                   declare a pool
    drop NAME                              take it out of the configuration
    started|ready RUN · ended RUN [code=1|signal=KILL|unknown|spawn="…"] [ran=5s] · probe RUN ok|bad
    ask VERB NAME… [at=40s|until=…|first=… last=…]   a person's request; instants count from the story's start
                                           deadline=5s: given up then; ttl:2: so many may follow; after:q1: from it
    said RUN reloading|stopping|extended 30s      on its notify socket
    changed KEY REVISION                   an entry of the store changed
    watch UNIT PARTITION:OFFSET … [gone=PARTITION]            its topic was looked through up to there
    arrive UNIT PARTITION:OFFSET …         these records match, and came just now
    file UNIT NAME:MARK … [gone=MARK]      these files have arrived
    looks UNIT WORD [PATH …]               the files that it watches look like this now; these have just changed
    tick 1.5s                              let time pass, looking whenever something is due
    sleep 4h                               let time pass without a look, as when the machine was off
    clock -30m [doubted]                   a user sets the wall clock; told times are steady. doubted: for SETTLE_S
    clock 96h doubted from-synchronised    the clock was synchronised before the step, and is not after it
    boot lost|seen|down|up|lose|remember RUN…                what boot does
"""

import shlex
from collections.abc import Iterator
from typing import Any

import msgspec

from headworks.core.decide import decide
from headworks.core.fold import fold
from headworks.foundation.timeline import SETTLE_S
from headworks.model import actions as a
from headworks.model import events as e
from headworks.model.scheduling.trigger_input import InputItem
from headworks.model.scheduling.triggers import (
    After,
    Cron,
    Data,
    Every,
    File,
    Hours,
    Manual,
    OnStart,
    StoreChange,
    Trigger,
)
from headworks.model.specs import FinishBy, PlatformSpec, Probe, Ready, Restart, Stop, UnitSpec, Watch
from headworks.model.state import Exit, Now, Request, State
from headworks.schedules.calendar import Blackout, DayRule, Window, time_of_day, weekdays
from headworks.schedules.clock_change import ClockChange

START = 1_750_000_000.0  # a Sunday in June 2025, 15:06:40 UTC


RECORDS = {"StartDropped", "ScheduleSkipped"}  # recorded by the event itself


class Teller:
    """A platform that replays a story."""

    def __init__(self) -> None:
        self.at = START
        self.units: dict[str, UnitSpec] = {}
        self.pools: dict[str, int] = {}
        self.alive: dict[str, int] = {}
        self.done: set[str] = set()
        self.asked = 0
        self.ahead_s = 0.0  # the wall clock, as it was set
        self.settles_at = 0.0
        self.false_gap: tuple[float, float] | None = None
        self.ended: tuple[str, ...] = ()
        self.starts = 1
        self.state = fold(State(), [e.BootSeen(1, {})], self.now())

    def now(self) -> Now:
        return Now(self.at, self.at + self.ahead_s, self.settles_at, false_gap=self.false_gap)

    def tell(self, block: list[str]) -> list[str]:
        """Apply the commands of one block, and return their output."""
        wants = [shlex.split(line) for line in block if line.startswith(("want", "drop"))]
        if wants:
            for words in wants:
                self._want(words)
            return self._turn(e.ConfigApplied(PlatformSpec("story", dict(self.units), pools=dict(self.pools))))
        (line,) = [line for line in block if line.strip() and not line.startswith("#")]
        verb, *words = shlex.split(line)
        return getattr(self, f"_{verb}")(words)

    def _want(self, words: list[str]) -> None:
        name = f"main/{words[-1] if words[0] == 'drop' else words[2]}"
        if words[0] == "drop":
            del self.units[name]
            return
        if words[1] == "pool":
            self.pools[words[2]] = int(words[3])
            return
        options = dict(word.split("=", 1) for word in words[3:])
        self.units[name] = unit(words[1], words[2], options)

    def _started(self, words: list[str]) -> list[str]:
        self.alive[f"main/{words[0]}"] = 100
        return self._turn(e.RunStarted(f"main/{words[0]}", 100, self.at))

    def _ready(self, words: list[str]) -> list[str]:
        return self._turn(e.RunReady(f"main/{words[0]}"))

    def _said(self, words: list[str]) -> list[str]:
        value = self.at + seconds(words[2]) if words[1] == "extended" else 0.0
        return self._turn(e.RunNotified(f"main/{words[0]}", words[1], value))  # type: ignore[arg-type]

    def _probe(self, words: list[str]) -> list[str]:
        return self._turn(e.ProbeCompleted(f"main/{words[0]}", words[1] == "ok", "no answer"))

    def _ended(self, words: list[str]) -> list[str]:
        run, options = f"main/{words[0]}", dict(word.partition("=")[::2] for word in words[1:])
        self.alive.pop(run, None)
        end = Exit(code=int(options.get("code", 0)))
        if "signal" in options:
            end = Exit(signal=options["signal"])
        elif "unknown" in options:
            end = Exit(known=False)
        elif "spawn" in options:
            end = Exit(cause="spawn", detail=options["spawn"])
        return self._turn(e.RunEnded(run, end, seconds(options.get("ran", "0s"))))

    def _ask(self, words: list[str]) -> list[str]:
        self.asked += 1
        args = {key: START + seconds(value) for key, _, value in (word.partition("=") for word in words[1:]) if value}
        names = [f"main/{word}" for word in words[1:] if "=" not in word and ":" not in word]
        units = [self.units.get(name) for name in names]
        targets = [
            instance_name
            for name, unit in zip(names, units, strict=True)
            for instance_name in (unit.instance_names() if unit else [name])
        ]
        request = Request(f"q{self.asked}", words[0], tuple(targets), "uid 0", self.at, args)  # type: ignore[arg-type]
        options = dict(word.split(":") for word in words if ":" in word)
        request = msgspec.structs.replace(
            request, deadline_at=args.pop("deadline", None), ttl=int(options.get("ttl", 16))
        )
        if (parent := self.state.requests.get(options.get("after", ""))) is not None:
            above = (parent.id, *parent.ancestors)
            request = msgspec.structs.replace(request, parent=parent.id, ancestors=above, ttl=parent.ttl - 1)
        return self._turn(e.Requested(request))

    def _changed(self, words: list[str]) -> list[str]:
        return self._turn(e.EntryChanged(words[0], int(words[1])))

    def _watch(self, words: list[str]) -> list[str]:
        gone = tuple(word.removeprefix("gone=") for word in words if word.startswith("gone="))
        places = {
            partition: (int(at), int(at)) for partition, _, at in (word.partition(":") for word in words[1:]) if at
        }
        return self._turn(e.DataArrived(f"main/{words[0]}", self._data(words[0]), (), places, gone))

    def _arrive(self, words: list[str]) -> list[str]:
        positions = [(partition, int(at)) for partition, _, at in (word.partition(":") for word in words[1:])]
        arrivals = tuple(InputItem(partition, at, self.at) for partition, at in positions)
        places = {partition: (0, at + 1) for partition, at in positions}
        return self._turn(e.DataArrived(f"main/{words[0]}", self._data(words[0]), arrivals, places))

    def _looks(self, words: list[str]) -> list[str]:
        watch = self.units[f"main/{words[0]}"].watch
        assert watch is not None
        return self._turn(e.FilesChanged(f"main/{words[0]}", watch, words[1], self.at, tuple(words[2:])))

    def _file(self, words: list[str]) -> list[str]:
        gone = tuple(word.removeprefix("gone=") for word in words if word.startswith("gone="))
        pairs = [word.split(":") for word in words[1:] if ":" in word]
        arrivals = tuple(InputItem(name, int(number, 16), self.at) for name, number in pairs)
        return self._turn(e.DataArrived(f"main/{words[0]}", self._data(words[0]), arrivals, {}, gone))

    def _data(self, name: str) -> Data | File:
        return next(
            trigger_spec
            for trigger_spec in self.units[f"main/{name}"].triggers
            if isinstance(trigger_spec, Data | File)
        )

    def _tick(self, words: list[str]) -> list[str]:
        end, output = self.at + seconds(words[0]), []
        while (due := self.state.timers.first()) is not None and due <= end:
            assert len(output) < 1000, f"no end: {output[-3:]}"
            self.at = max(self.at, due)
            output += [f"{self.at - START:g}s: {line}" for line in self._turn()]
        self.at = end
        return output

    def _sleep(self, words: list[str]) -> list[str]:
        """Time passes without a turn of the loop."""
        self.at += seconds(words[0])
        return self._turn()

    def _clock(self, words: list[str]) -> list[str]:
        before = self.now().wall
        self.ahead_s += seconds(words[0])
        self.false_gap = (before, self.now().wall) if "from-synchronised" in words else None
        self.settles_at = self.at + SETTLE_S if "doubted" in words else 0.0
        return self._turn(e.ClockSet(seconds(words[0])))

    def _boot(self, words: list[str]) -> list[str]:
        if words[0] == "lost":
            return self._turn(e.BootLost())
        if words[0] == "down":
            return self._turn(e.ShutdownBegan())
        if words[0] == "lose":  # power loss for this long: all runs end unobserved
            self.alive = {}
            self.at += sum(map(seconds, words[1:]))
            return []
        if words[0] == "remember":  # a clean shutdown; these exits are not reported yet
            self.ended, self.alive = tuple(f"main/{word}" for word in words[1:]), {}
            return []
        self.starts += words[0] == "up"
        return self._turn(e.BootSeen(self.starts, dict(self.alive), self.ended))

    def _turn(self, *events: e.Event) -> list[str]:
        draft = fold(self.state, events, self.now())
        output_lines = [
            f"{note.about}: {note.text}".replace("main/", "") for note in draft.events if note.kind in RECORDS
        ]
        output_lines += [line for decision in decide(draft, self.now()) if (line := self._line(decision))]
        for effect in draft.effects:
            if effect.id not in self.done and not isinstance(effect, a.ForgetRun):
                self.done.add(effect.id)
                output_lines.append(f"-> {self._effect(effect)}")
        self.state = draft.state()
        return output_lines

    def _line(self, decision: a.Decision) -> str:
        fields = msgspec.structs.asdict(decision)
        about = str(fields.get("instance", fields.get("unit", fields.get("request")))).removeprefix("main/")
        if isinstance(decision, a.StartRun):
            return f"start {about}: {decision.start.cause}"
        if isinstance(decision, a.SkipRun):
            return f"skip {about}: {decision.start.cause}"
        if isinstance(decision, a.StopRun):
            return f"stop {about} ({decision.kind}): {decision.cause}"
        if isinstance(decision, a.SetStatus):
            until = f" until {decision.again_at - START:.3g}s" if decision.again_at else ""
            return f"{about} is {decision.status.value}{until}: {decision.reason}".replace("main/", "")
        if isinstance(decision, a.RecordFirings) and decision.count:
            return f"{about}: {decision.count} instant(s) {decision.fate}: {decision.reason}".replace("main/", "")
        if isinstance(decision, a.CloseRequest):
            return f"request {about} {'done' if decision.ok else 'failed'}: {decision.result}".replace("main/", "")
        if isinstance(decision, a.ConsumeInput):
            return f"{about} takes {decision.trigger_input}"
        if isinstance(decision, a.JudgeFinish):
            verdict = f"is late: {decision.late}" if decision.late else "has finished" if decision.since else ""
            return f"{decision.unit} {verdict}".replace("main/", "") if verdict else ""
        return f"forget {about}" if isinstance(decision, a.RemoveInstance) else ""

    def _effect(self, effect: a.Effect) -> str:
        if isinstance(effect, a.End):
            how = f"by {effect.signal}" if effect.signal else "by its own signal"
            grace = "its own grace" if effect.grace_s is None else f"grace {effect.grace_s:g}s"
            return f"end {effect.run.removeprefix('main/')} {how}, {grace}"
        if isinstance(effect, a.Signal):
            return f"signal {effect.run.removeprefix('main/')} {effect.signal}"
        return f"spawn {effect.run.removeprefix('main/')}"


def seconds(text: str) -> float:
    """`1.5s`, `200ms`, `3m`, `2h`."""
    if text.startswith("-"):
        return -seconds(text[1:])
    for suffix, factor in (("ms", 0.001), ("s", 1.0), ("m", 60.0), ("h", 3600.0)):
        if text.endswith(suffix):
            return float(text.removesuffix(suffix)) * factor
    raise ValueError(text)


def _triggers(options: dict[str, str]) -> Iterator[Trigger]:
    rules: dict[str, Any] = {key: options[key] for key in ("missed", "overlap") if key in options}
    rules |= {f"{key}_s": seconds(options[key]) for key in ("missed_within", "start_within") if key in options}
    if "every" in options:
        yield Every(seconds(options["every"]), pause="pause" in options, **rules)
    if "cron" in options:
        dark = [START + seconds(text) for text in options.get("dark", "").split("-") if text]
        blackouts = (Blackout(int(dark[0]), int(dark[1]), "dark"),) if dark else ()
        offset_s = seconds(options.get("spread", "0s"))
        clock = ClockChange(**{key: options[key] for key in ("gap", "fold") if key in options})  # type: ignore[arg-type]
        zone = options.get("zone", "UTC")
        yield Cron(options["cron"], zone, clock=clock, blackouts=blackouts, offset_s=offset_s, **rules)
    if "hours" in options:  # 15:10-15:20
        start, stop = (time_of_day(text) for text in options["hours"].split("-"))
        yield Hours(
            Window(start=(start,), stop=(stop,), restart=tuple(map(time_of_day, options.get("again", "").split())))
        )
    if "after" in options or "after_any" in options:
        pairs = options.get("after", options.get("after_any", "")).split(",")
        within_s = seconds(options["within_last"]) if "within_last" in options else None
        yield After(
            {f"main/{name}": condition for name, condition in (pair.split(":") for pair in pairs)},  # type: ignore[misc]
            any="after_any" in options, within_s=within_s,
        )  # fmt: skip
    if "change" in options:
        yield StoreChange(options["change"])
    arriving: dict[str, Any] = {key: options[key] for key in ("mode",) if key in options}
    words = (("within_s", "span"), ("absent_s", "absent"))
    arriving |= {field: seconds(options[word]) for field, word in words if word in options}
    arriving["count"] = int(options.get("count", "1"))
    if "data" in options:
        yield Data(topic=options["data"], where=options.get("where", ""), **arriving)
    if "file" in options:
        yield File(folder=options["file"], pattern="*", **arriving)
    if "on" in options:
        yield {"start": OnStart(), "manual": Manual()}[options["on"]]


def _finish_by(options: dict[str, str]) -> FinishBy | None:
    """`finish=18:00`, in the `zone`, `days=Mo-Fr`; `finish=18:00,stop` ends the run."""
    time, _, stop = options.get("finish", "").partition(",")
    hour, _, minute = time.partition(":")
    days = DayRule(weekdays(options["days"])) if "days" in options else None
    at = Cron(f"{minute} {hour} * * *", options.get("zone", "UTC"), days=days)
    return FinishBy(at, bool(stop)) if time else None


def _watch(options: dict[str, str]) -> Watch | None:
    """`watch=*.toml`; with `action=restart` a service that could reload is restarted."""
    action: Any = options.get("action", "reload")
    return Watch((("/etc/", options["watch"]),), action=action) if "watch" in options else None


def unit(kind: Any, name: str, options: dict[str, str]) -> UnitSpec:
    """A unit from the words of a `want` line."""
    needs, follows = (
        {f"main/{other}": word for other, word in (pair.split(":") for pair in options.get(key, "").split(",") if pair)}
        for key in ("needs", "follow")
    )
    triggers = tuple(_triggers(options)) or (OnStart() if kind == "service" else Manual(),)
    restart = Restart(
        policy=options.get("restart", "always"),  # type: ignore[arg-type]
        backoff_s=seconds(options.get("backoff", "100ms")),
        burst=int(options.get("burst", "10")),
        jitter=0.0,
        on_limit=options.get("on_limit", "slow"),  # type: ignore[arg-type]
    )
    return UnitSpec(
        "main", name, kind, (options.get("command", name),), "/", restart=restart, triggers=triggers,
        depends_on=needs, follows=follows,  # type: ignore[arg-type]
        instances=int(options["instances"]) if "instances" in options else None,
        concurrency=int(options["concurrency"]) if "concurrency" in options else None,
        ready=Ready(kind=options.get("ready", "alive"), within_s=seconds(options.get("within", "60s"))),  # type: ignore[arg-type]
        health=Probe("tcp", "1") if "health" in options else None,
        timeout_s=seconds(options["timeout"]) if "timeout" in options else None,
        retries=int(options.get("retries", "0")), rerun_safe="rerun_safe" in options,
        stop=Stop(options.get("stop", "TERM")), reload_signal=options.get("reload"),
        finish_by=_finish_by(options),
        watch=_watch(options), pool=options.get("pool", ""), skip="skip" in options,
    )  # fmt: skip


def retell(text: str) -> str:
    """The story with the core's current output."""
    teller, rewritten = Teller(), []
    for block in text.strip("\n").split("\n\n"):
        commands = block.split("\n----")[0].split("\n")
        if all(line.startswith("#") or not line for line in commands):
            rewritten.append(block)
            continue
        answers = teller.tell(commands) or ["(nothing)"]
        rewritten.append("\n".join([*commands, "----", *answers]))
    return "\n\n".join(rewritten) + "\n"
