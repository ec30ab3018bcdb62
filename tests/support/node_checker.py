"""The cluster checker: apps that record their activity, and four invariants over those records.

* An exclusive service never lives twice at a time.
* Each planned time is run once.
* No entry that a store has acknowledged is lost.
* No node is emptied: what runs on every node is never asked to end.

The exceptions are in `Restore`. The faults are in `node_trouble.py`, the program of the first two in `exclusive.py`.
"""

import math
import time
from collections.abc import Collection, Iterator, Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import NamedTuple

from headworks.client import Client
from support import exclusive
from support.cli import Site
from support.waiting import wait_for

WRITERS, TASKS = ("w1", "w2", "w3", "w4"), ("t1", "t2")
LEASE_S = 3.0
APP = """
version: 2
app: {app}
release: "{release}"
env: {{BEATS: {root}/beats, NOTES: {root}/notes}}
services:
  {witness}:
    command: [python, -IS, witness.py]
    node: every
    ready: spawned
    restart: {{backoff_max: 1s}}
    upgrade: {{healthy_for: 100ms}}
"""
SERVICE = """
  {name}:
    command: [python, -IS, beats.py, "1e9"]
    node: any
    exclusive: true
    lease: 3s
    ready: spawned
    restart: {{backoff_max: 1s}}
    upgrade: {{healthy_for: 100ms}}
"""
TASK = """
  {name}:
    command: [python, -IS, beats.py, "0.05"]
    node: any
    trigger: {{every: 1s, missed: all, overlap: buffer_all}}
"""
WITNESS = """
import os, signal, socket, time
file = os.open(os.environ["NOTES"], os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o666)
unit, home = os.environ["HEADWORKS_UNIT"], os.environ["HEADWORKS_HOME"]
def note(kind, key="-", began=0.0):
    os.write(file, f"{kind} {unit} {home} {key} {began} {time.clock_gettime(time.CLOCK_BOOTTIME)}\\n".encode())
def put(prefix):
    began = time.clock_gettime(time.CLOCK_BOOTTIME)
    key = f"{prefix}/{os.getpid()}-{began:.3f}"
    with socket.socket(socket.AF_UNIX) as line:
        line.settimeout(2)
        line.connect(f"{home}/runtime/system/sock")
        line.sendall(f"PUT /v1/store{key} HTTP/1.1\\r\\nhost: x\\r\\ncontent-length: 1\\r\\n\\r\\n1".encode())
        if line.recv(12) == b"HTTP/1.1 200":
            note("stored", key, began)
signal.signal(signal.SIGTERM, lambda *_: (note("ended"), os._exit(0)))
while True:
    note("lives")
    for prefix in ("/shared/user", "/user") if unit == "ledger" else ():
        try:
            put(prefix)
        except OSError:
            pass
    time.sleep(0.3)
"""


class Note(NamedTuple):
    """A witness's record that it `lives`, was `ended`, or has `stored` a key. Times are CLOCK_BOOTTIME."""

    kind: str
    unit: str
    home: str
    key: str
    began: float
    at: float


class Restore(NamedTuple):
    """The cluster store, and its `home` if any, was restored to `copied_at`, losing the changes until `restored_at`.
    The newer app is removed from the nodes between `accepted_at` and `over_at`.
    """

    copied_at: float
    restored_at: float
    accepted_at: float
    over_at: float
    home: str = ""


def now() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def deploy(machine: Site, root: Path, app: str = "shop", release: str = "1") -> None:
    """`shop` has all kinds of units. Any other app has only a witness, named after the app."""
    folder = root / app
    folder.mkdir(exist_ok=True)
    (folder / "beats.py").write_text(exclusive.PROGRAM)
    (folder / "witness.py").write_text(WITNESS)
    text = APP.format(app=app, release=release, root=root, witness="ledger" if app == "shop" else app)
    if app == "shop":
        text += "".join(SERVICE.format(name=name) for name in WRITERS)
        text += "tasks:" + "".join(TASK.format(name=name) for name in TASKS)
    (folder / "app.yaml").write_text(text)
    machine.hw("deploy", str(folder)).good()


def notes(root: Path, start: int = 0) -> list[Note]:
    lines = map(str.split, exclusive.lines(root / "notes", start))
    return [Note(kind, unit, home, key, float(began), float(at)) for kind, unit, home, key, began, at in lines]


def until_all_run(root: Path, nodes: Sequence[Site]) -> None:
    """Wait until each service has run, each node has written, and each task has run for a time after now. Tasks catch
    up slowly on a busy machine, so only a lack of progress is a failure.
    """
    since, planned = now(), datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    beaten, noted = ((root / name).stat().st_size for name in ("beats", "notes"))  # the files only grow

    def reached(before: dict[str, str]) -> dict[str, str]:
        """The scheduled time that each task has reached."""
        recent = [observation for observation in exclusive.lives(root / "beats", beaten) if observation.last > since]
        times = {observation.unit: observation.nominal_at for observation in recent}
        living = {unit for unit, at in times.items() if unit in WRITERS or at > min(planned, before.get(unit, ""))}
        storing = {
            observation.home
            for observation in notes(root, noted)
            if observation.began > since and observation.key.startswith("/shared")
        }
        missing = {*WRITERS, *TASKS, *(str(node.home) for node in nodes)} - living - storing
        assert not missing, missing
        return {unit: times[unit] for unit in TASKS}

    times: dict[str, str] = {}
    while min(times.values(), default="") <= planned:
        times = wait_for(partial(reached, times), "all units to run again")


def findings(root: Path, nodes: Sequence[Site], restores: Sequence[Restore]) -> Iterator[str]:
    """The violations of the four invariants."""
    lives, written = exclusive.lives(root / "beats"), notes(root)
    asked = "events", "--kind", "RunFailed", "-n", "100000"
    reported = {line for node in nodes for line in node.hw(*asked).good().out.splitlines()}
    for unit in WRITERS:
        yield from exclusive.overlaps(lives, unit)
    for unit in TASKS:
        runs = [item for item in lives if item.unit == unit]
        yield from _repeated(runs, restores)
        yield from _left_out(runs, reported)
    for node in nodes:
        yield from _lost(node, written, restores)
    for note in written:
        is_accepted = note.unit != "ledger" and any(item.accepted_at < note.at < item.over_at for item in restores)
        if note.kind == "ended" and not is_accepted:
            yield f"a node was emptied: {note}"


def _repeated(runs: Sequence[exclusive.Life], restores: Sequence[Restore]) -> Iterator[str]:
    """Scheduled times that ran twice. Only a task's last node has a record of its runs since the backup."""
    forgotten: set[exclusive.Life] = set()
    for restore in restores:
        since = [run for run in runs if restore.copied_at < run.last and run.first < restore.restored_at]
        forgotten.update(since if since and since[-1].home == restore.home else ())
    first: dict[str, exclusive.Life] = {}
    for run in runs:
        if (before := first.get(run.nominal_at)) is not None and before not in forgotten:
            yield f"{run} repeats {before}"
        first[run.nominal_at] = run


def _left_out(runs: Sequence[exclusive.Life], told: Collection[str]) -> Iterator[str]:
    """Scheduled times without a run. A run that was starting when its node failed is reported with an unknown exit."""
    seen = {datetime.fromisoformat(run.nominal_at).timestamp() for run in runs}
    lost = [at for at in range(int(min(seen)), int(max(seen))) if at not in seen]
    unknown = {line.split()[2] for line in told if f"shop/{runs[0].unit}#" in line and "exit status unknown" in line}
    unknown -= {run.run for run in runs}
    print(f"{runs[0].unit}: {len(lost)} left out, {len(unknown)} told among {len(told)} failed runs")
    if len(lost) > len(unknown):
        yield f"{runs[0].unit} was not run for {lost}; only these are told: {unknown}"


def _lost(node: Site, written: Sequence[Note], restores: Sequence[Restore]) -> Iterator[str]:
    """Acknowledged entries that a node does not show."""
    has, home = keys(node, "/shared/user") | keys(node, "/user"), str(node.home)
    for note in written:
        is_shared = note.key.startswith("/shared")
        if note.kind == "stored" and (is_shared or note.home == home) and note.key not in has:
            back = (restore for restore in restores if is_shared or restore.home == home)
            if not any(restore.copied_at < note.at and note.began < restore.restored_at for restore in back):
                yield f"{home} has lost {note}"


def keys(node: Site, prefix: str) -> set[str]:
    """All keys below a prefix."""
    all_keys: list[str] = []
    while True:
        answer = Client(node.home).call("GET", "/v1/store", prefix=prefix, after=all_keys[-1] if all_keys else None)
        all_keys += [entry["key"] for entry in answer["entries"]]
        if not answer["more"]:
            return set(all_keys)


def summary(root: Path) -> str:
    """How much was checked."""
    lives, written = exclusive.lives(root / "beats"), notes(root)
    minutes = math.ceil((written[-1].at - written[0].at) / 60)
    planned = {(life.unit, life.nominal_at) for life in lives if life.unit in TASKS}
    return (
        f"{minutes} min: {sum(life.unit in WRITERS for life in lives)} runs of exclusive services, "
        f"{len(planned)} planned times in {sum(life.unit in TASKS for life in lives)} runs, "
        f"{sum(life.kind == 'stored' for life in written)} acknowledged entries"
    )
