"""A kill of the worker or a power cut at any step of a tick or a lane loses and repeats no record and no alarm.

The worker and the broker are real processes.
"""

import json
import shutil
import signal
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from itertools import count
from pathlib import Path
from random import Random
from typing import Any

import psutil
import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition

from headworks.host.rule_runs import RuleRuns
from headworks.host.stage_workers import DIRECTORY_VARIABLE, RULES_VARIABLE, worker_of
from headworks.model.alarms.rules import RuleSpec
from headworks.model.stage.specs import StageSpec
from headworks.streams.client.connect import connect
from support.broker_server import Running
from support.ports import own_folder
from support.power_cuts import Machine, machine
from support.processes import alive
from support.rule_lanes import launch_of
from support.sizes import FIRST_SEED, size
from support.stages import StageProcess, consume, produce
from support.tick_freezes import LANE_STEPS, TICK_STEPS, WORKER, Freezer, Step
from support.waiting import TIMEOUT_S, wait_for

CRASHES = size("TICK_CRASHES", 1)  # at each step
LIMIT = 5
ATTEMPTS_MAX = 20  # a stage may be outside the tick for a while
SUM = "select id, n + coalesce(last_output.sum, 0) as sum from records"
STAGES = {  # by their target
    "copy": StageSpec("in", ("copy",), "select id from records"),
    "twin": StageSpec("in", ("twin",), "select id from records"),
    "sum": StageSpec("in", ("sum",), SUM),
    "twin-sum": StageSpec("in", ("twin-sum",), SUM),
    "chained": StageSpec("copy", ("chained",), "select -id as id from records"),
}
CONDITIONS = {
    "plain": f"n > {LIMIT}",
    "twin": f"n >= {LIMIT + 1}",
    "sql": f"n - {LIMIT} > 0",
    "abs": f"abs(n) > {LIMIT}",
}
RULES = {
    name: StageSpec("in", (name,), rule=RuleSpec(name, when=when, message="{id}")) for name, when in CONDITIONS.items()
}
tick_and_lane = pytest.mark.parametrize(
    ("specs", "steps"), [(STAGES, TICK_STEPS), (RULES, LANE_STEPS)], ids=["tick", "lane"]
)


def stage_of_rules(folder: Path, broker: Running) -> StageProcess:
    """The test takes the place of the system process."""
    runs = RuleRuns(folder / "rules")
    runs.path.mkdir()
    for name, spec in RULES.items():
        runs.add(f"main/alert-{name}#1", launch_of(name, spec))
    stage = StageProcess(folder, broker.address, RULES["plain"], "rules")
    stage.env[RULES_VARIABLE] = str(runs.path)
    return stage


class Line:
    """The stages in one worker, their input, and the results that this input must have."""

    def __init__(self, folder: Path, broker: Running, freezer: Freezer, specs: dict[str, StageSpec]) -> None:
        self.broker, self.freezer, self._specs = broker, freezer, specs
        if specs is RULES:
            self._stages = [stage_of_rules(folder, broker)]
        else:
            self._stages = [StageProcess(folder, broker.address, spec, name) for name, spec in specs.items()]
        for stage in self._stages:
            stage.env |= {**freezer.environment, DIRECTORY_VARIABLE: str(folder / "workers")}
        self._chance, self._ids = Random(FIRST_SEED), count(1)
        self._sums, self._is_hot = defaultdict[str, int](int), defaultdict[str, bool](bool)
        self._expected: dict[str, list[Any]] = {topic: [] for topic in specs}
        with connect(broker.address) as client:
            for topic in ("in", *specs):
                client.create_topic(topic, 1, {})

    def start_worker(self) -> None:
        for stage in self._stages:
            stage.start()
        wait_for(lambda: len(workers := self._workers()) == 1 and None not in workers, "a shared worker")

    def _workers(self) -> set[int | None]:
        return {worker_of(stage.process.pid) for stage in self._stages if stage.process is not None}

    def kill_worker(self) -> None:
        """The placeholders are stopped first, or they would start another one."""
        workers = [psutil.Process(pid) for pid in self._workers() if pid is not None and psutil.pid_exists(pid)]
        running = [(stage, stage.process) for stage in self._stages if stage.process is not None]
        for _, process in running:
            process.send_signal(signal.SIGSTOP)
        for worker in workers:
            worker.kill()
        for stage, _ in running:
            stage.end(signal.SIGKILL)
        wait_for(lambda: not any(alive(worker.pid) for worker in workers), "the end of the worker")

    def freeze_at(self, step: str) -> int:
        """Send input until a round has stopped there. The plain rule skips the quiet key, and defers its position."""

        def try_once() -> int | None:
            self._send([("quiet", 1)] * 3)
            self._await_results()
            self.freezer.arm(step)
            flipped = ("a", 1 if self._is_hot["a"] else 9)
            self._send([flipped, *((self._chance.choice("bc"), self._chance.randint(1, 9)) for _ in range(10))])
            return self.freezer.disarm()

        for _ in range(ATTEMPTS_MAX):
            if (pid := try_once()) is not None:
                return pid
        pytest.fail(f"no round has reached the step `{step}`")

    def _send(self, readings: list[tuple[str, int]]) -> None:
        records = [{"key": key, "n": n, "id": next(self._ids)} for key, n in readings]
        produce(self.broker.address, "in", records)
        for record in records:
            self._expect(**record)

    def _expect(self, key: str, n: int, id: int) -> None:
        self._sums[key] += n
        total = {"id": id, "sum": self._sums[key]}
        results: dict[str, Any] = {}
        if self._specs is STAGES:
            results = {"copy": {"id": id}, "twin": {"id": id}, "chained": {"id": -id}, "sum": total, "twin-sum": total}
        elif self._is_hot[key] != (n > LIMIT):
            results = dict.fromkeys(RULES, (key, f"firing {id}" if n > LIMIT else "resolved"))
        self._is_hot[key] = n > LIMIT
        for topic, result in results.items():
            self._expected[topic].append(result)

    def _await_results(self) -> None:
        for topic, expected in self._expected.items():
            wait_for(lambda: len(consume(self.broker.address, topic)) >= len(expected), topic)  # noqa: B023

    def verify(self, step: str) -> None:
        """A further record passes through all stages first, so that no repetition can follow."""
        self._send([("b", 1 if self._is_hot["b"] else 9)])
        self._await_results()
        assert committed_results(self.broker.address, list(self._specs)) == self._expected, step


def committed_results(address: str, topics: list[str]) -> dict[str, list[Any]]:
    """The contents of the targets, as librdkafka reads them."""
    settings = {"isolation.level": "read_committed", "enable.partition.eof": True, "fetch.wait.max.ms": 10}
    results: dict[str, list[Any]] = {topic: [] for topic in topics}
    unfinished = set(topics)
    with closing(Consumer({"bootstrap.servers": address, "group.id": "test", **settings})) as consumer:
        consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING) for topic in topics])
        while unfinished:
            message = consumer.poll(TIMEOUT_S)
            assert message is not None, unfinished
            if message.error() is None:
                results[message.topic()].append(result_of(json.loads(message.value())))
            else:
                assert message.error().code() == KafkaError._PARTITION_EOF
                unfinished.discard(message.topic())
    return results


def result_of(value: dict[str, Any]) -> Any:
    """An alarm's text ends with the ID of the record that has raised it."""
    if "state" not in value:
        return value
    return value["subject"], f"firing {value['text'].split()[-1]}" if value["state"] == "firing" else "resolved"


@contextmanager
def running_line(specs: dict[str, StageSpec], box: Machine | None = None) -> Iterator[Line]:
    """With `box`, the broker runs on that machine."""
    folder = own_folder()
    freezer = Freezer(folder / "freezer")
    broker = Running(box.home if box else folder, env=freezer.environment)
    broker.home.mkdir(exist_ok=True)
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, folder)
        start_broker(broker, box)
        stack.callback(broker.end, signal.SIGKILL)
        line = Line(folder, broker, freezer, specs)
        stack.callback(line.kill_worker)
        line.start_worker()
        try:
            yield line
        finally:
            print((folder / "stage.log").read_text())


def start_broker(broker: Running, box: Machine | None) -> None:
    if box is not None:
        broker.limits = [*box.entry, "setsid", "--fork"]
    broker.start()


def cut_power(box: Machine, broker: Running) -> None:
    box.power_cycle()
    broker.end()
    start_broker(broker, box)


def resume(pid: int) -> None:
    process = psutil.Process(pid)
    wait_for(lambda: process.status() == psutil.STATUS_STOPPED)
    process.resume()


@tick_and_lane
def test_the_worker_is_killed_at_each_step(specs: dict[str, StageSpec], steps: dict[str, Step]) -> None:
    with running_line(specs) as line:
        for step in [*steps] * CRASHES:
            frozen = line.freeze_at(step)
            line.kill_worker()
            if steps[step].program != WORKER:
                resume(frozen)
            line.start_worker()
            line.verify(step)


@pytest.mark.parametrize("worker_survives", [True, False])
@tick_and_lane
def test_the_broker_loses_power_at_each_step(
    specs: dict[str, StageSpec], steps: dict[str, Step], worker_survives: bool
) -> None:
    with machine(400) as box, running_line(specs, box) as line:
        box.sync()
        for step in [*steps] * CRASHES:
            frozen = line.freeze_at(step)
            if not worker_survives:
                line.kill_worker()
            cut_power(box, line.broker)
            if not worker_survives:
                line.start_worker()
            elif steps[step].program == WORKER:
                resume(frozen)
            line.verify(step)
