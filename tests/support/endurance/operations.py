"""The operations of the endurance test. Every seed applies each row of the two tables at least once.

A fault lasts until the driver repairs it, and must raise an alert. An action is over when it returns; it may happen
during faults.
"""

import os
import re
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from http import HTTPStatus
from random import Random

from headworks.host.stage_workers import WORKER_ARGUMENT
from support import disks
from support.cli import Done
from support.endurance import archives, backups
from support.endurance.configuration import EDGE, PROGRAMS, SERVER, TICK_S
from support.endurance.world import World
from support.fake_clock import DAY, HOUR, MINUTE, YEAR
from support.freezing import frozen_pids, process_table
from support.waiting import wait_for

NODES = (SERVER, EDGE)
EDGE_TIMEOUT_S = 6 * MINUTE  # servers report a silent edge node after five minutes
CLOCK_DOUBT_S = 6 * MINUTE  # a step remains a condition for five minutes
WEEKS_DAYS = (19, 24)  # two operations let weeks pass, so a seed covers at least 38 days
UNITS = {
    SERVER: ("db", "hooks", "notify", "counts", "link", "archive", "shop/web", "shop/mailer", "shop/journal"),
    EDGE: ("field/sensors", "field/uplink"),
}
STAGES = {SERVER: ("main/hooks", "main/counts", "main/archive"), EDGE: ("field/sensors", "field/uplink")}
AGAINST_BACKUPS = ("full disk", "stale boot", "clock forward", "clock back")
# The children of an archive do not last, and a merge may take hours without being hung.
ARCHIVE_CHILD = r"headworks\.(history\.files\.|connectors\.parquet\.runtime\.maintenance)"
HANG_ALERTS = r"hung:|crashes:|main/db$"  # the database has a health check


@dataclass(frozen=True)
class Fault:
    """`apply` is a context manager whose exit repairs the fault. It yields a pattern that an alert must match.

    Overlapping faults start in the order of the table, because the later ones can hide the earlier ones.
    """

    apply: Callable[[World, Random, str], AbstractContextManager[str]]
    nodes: tuple[str, ...] = (SERVER,)  # the seed chooses one
    group: str = ""  # faults of one group never overlap


@dataclass(frozen=True)
class Action:
    apply: Callable[[World, Random, str], None]
    nodes: tuple[str, ...] = (SERVER,)
    not_during: tuple[str, ...] = ()  # the faults during which it may fail


@contextmanager
def overheating(world: World, random: Random, node: str) -> Iterator[str]:
    world.settings.celsius = 95
    yield f"^rule:field/hot:sensors@{EDGE} "
    world.settings.celsius = 20


@contextmanager
def target_outage(world: World, random: Random, node: str) -> Iterator[str]:
    world.receiver.notice_status = HTTPStatus.SERVICE_UNAVAILABLE
    yield "^stage:main/notify .*503"
    world.receiver.notice_status = HTTPStatus.OK


@contextmanager
def target_rejects(world: World, random: Random, node: str) -> Iterator[str]:
    world.receiver.notice_status = HTTPStatus.UNPROCESSABLE_ENTITY
    yield "^dead-letters:notices "
    world.receiver.notice_status = HTTPStatus.OK


@contextmanager
def database_outage(world: World, random: Random, node: str) -> Iterator[str]:
    def administer(query: str) -> None:
        wait_for(lambda: world.sql(query, "postgres"), "the database")

    administer("alter database app_main allow_connections false")
    administer("select count(pg_terminate_backend(pid)) from pg_stat_activity where datname = 'app_main'")
    yield "^stage:main/(ledger|counts|archive).* cannot deliver to postgresql.*app_main: "
    administer("alter database app_main allow_connections true")


def _correct_clock(world: World, node: str) -> None:
    world.set_clock(node, None)
    time.sleep(TICK_S + 1)  # for retention and the schedules to act on the step
    world.advance(CLOCK_DOUBT_S)


@contextmanager
def clock_forward(world: World, random: Random, node: str) -> Iterator[str]:
    first_reading = world.now() + random.choice((2 * HOUR, 10 * DAY, 2 * YEAR))
    world.set_clock(node, first_reading)
    yield "^clock:"
    _correct_clock(world, node)
    if first_reading <= world.now() < world.near_future:  # windows stay closed while the clock repeats its readings
        world.advance(world.near_future - world.now())


@contextmanager
def clock_back(world: World, random: Random, node: str) -> Iterator[str]:
    world.set_clock(node, world.now() - random.choice((2 * HOUR, 10 * DAY, 2 * YEAR)))
    yield "^clock:"
    _correct_clock(world, node)


@contextmanager
def stale_boot(world: World, random: Random, node: str) -> Iterator[str]:
    """A machine without a battery for its clock starts in 1970, or at the time of its shutdown."""
    stale_at = random.choice((MINUTE, world.now()))
    world.machines[node].cut(journal=random.random() < 0.5)
    world.advance(90 * MINUTE if stale_at == MINUTE else 8 * DAY)
    world.set_clock(node, stale_at)
    world.boot(node)
    yield "^clock:"
    _correct_clock(world, node)


@contextmanager
def full_disk(world: World, random: Random, node: str) -> Iterator[str]:
    """Another program takes all the free space."""
    box = world.machines[node]
    bulk, rest = box.disk / "bulk", box.disk / "rest"
    with bulk.open("wb") as file, suppress(OSError):
        space = os.statvfs(box.disk)
        os.posix_fallocate(file.fileno(), 0, space.f_bfree * space.f_frsize)
    disks.fill(rest)
    box.sync()
    world.disk_fills += 1
    yield "^(disk|storage)[^@ ]*" + (" " if node == SERVER else f"@{node} ")
    bulk.unlink()
    rest.unlink()
    box.sync()


@contextmanager
def uplink_outage(world: World, random: Random, node: str) -> Iterator[str]:
    world.uplink.cut(silently=random.random() < 0.5)
    time.sleep(2)  # for the last bytes in transit
    world.advance(EDGE_TIMEOUT_S)
    yield f"^node:{EDGE} "
    world.uplink.restore()


FAULTS = {
    "overheating": Fault(overheating),
    "target outage": Fault(target_outage, group="target"),
    "target rejects": Fault(target_rejects, group="target"),
    "database outage": Fault(database_outage),
    "stale boot": Fault(stale_boot, NODES, group="clock"),
    "clock forward": Fault(clock_forward, NODES, group="clock"),
    "clock back": Fault(clock_back, NODES, group="clock"),
    "full disk": Fault(full_disk, NODES),
    "uplink outage": Fault(uplink_outage, (EDGE,)),
}


def edit(world: World, random: Random, node: str) -> None:
    world.settings.edits += 1
    world.write_platform()
    world.hw(node, "apply").good()


def rename(world: World, random: Random, node: str) -> None:
    world.settings.renames += 1
    world.write_platform()
    world.hw(node, "apply").good()


def deploy_shop(world: World, random: Random, node: str) -> None:
    world.deploy("shop")


def deploy_field(world: World, random: Random, node: str) -> None:
    world.deploy("field")


def roll_back(world: World, random: Random, node: str) -> None:
    if len(world.shop_releases) == 1:
        world.deploy("shop")
    world.hw(node, "rollback", "shop").good()
    world.shop_releases.pop()


def restart(world: World, random: Random, node: str) -> None:
    """Restart a unit, and then the platform."""
    world.hw(node, "restart", random.choice(UNITS[node])).good()
    world.hw(node, "down").good()
    world.hw(node, "up", "-d").good()


def kill(world: World, random: Random, node: str) -> None:
    """Kill two units and one process of the platform."""
    box = world.machines[node]
    pids = {f"{unit['app']}/{unit['name']}".removeprefix("main/"): unit["pid"] for unit in world.units(node)}
    for name in random.sample(UNITS[node], 2):
        if pids[name] is not None:
            world.trace(f"  {node}: kill -9 {name}")
            box.run("kill", "-9", str(pids[name]))
    process = random.choice(("system", "broker"))
    world.trace(f"  {node}: kill -9 {process}")
    wait_for(lambda: box.run("kill", "-9", str(box.pid(process))).good(), f"the {process} process")


def kill_worker(world: World, random: Random, node: str) -> None:
    """Kill the process that the stages of one app share."""
    box, stage = world.machines[node], random.choice(STAGES[node])

    def killed() -> Done:
        (pid,) = (unit["pid"] for unit in world.units(node) if f"{unit['app']}/{unit['name']}" == stage)
        worker = re.findall(rf"{WORKER_ARGUMENT}(\d+)", box.run("cat", f"/proc/{pid}/cmdline").good().out)
        return box.run("kill", "-9", *worker).good()

    world.trace(f"  {node}: kill -9 the worker of {stage}")
    wait_for(killed, f"the worker of {stage}")


def freeze(world: World, random: Random, node: str) -> None:
    """Freeze any lasting process. The platform must report that, and recover unless the program is the user's."""
    box, receiver = world.machines[node], world.receiver
    earlier = {process.pid for process in process_table(box)}
    time.sleep(TICK_S)
    lasting = [
        process
        for process in process_table(box)
        if process.pid in earlier and not re.search(ARCHIVE_CHILD, process.command)
    ]
    kinds = {re.sub(r"\d+|/\S*/", "", process.command): process for process in lasting}
    victim, open_alerts = kinds[random.choice(sorted(kinds))], set(receiver.open_alerts)
    world.trace(f"  {node}: kill -STOP {victim.pid}, which is {victim.command[-120:]}")
    alerts_before = len(receiver.alerts)
    if box.run("kill", "-STOP", str(victim.pid)).code:  # it has just exited
        return freeze(world, random, node)

    def is_reported() -> bool:
        new = {alert.about for alert in receiver.alerts[alerts_before:]} - open_alerts
        return any(re.match(HANG_ALERTS, subject) for subject in new)

    reported_s = world.pass_time_until(is_reported, "an alert about the frozen process")
    world.trace(f"  reported after {reported_s:.0f} s")
    if any(program.name in victim.command for program in PROGRAMS.iterdir()):
        box.run("kill", "-CONT", str(victim.pid))
    world.pass_time_until(lambda: victim.pid not in frozen_pids(box), "the end of the freeze")
    return None


def rotate_secrets(world: World, random: Random, node: str) -> None:
    """Rotate the database's passwords for a stage and for its administrator, and replace a token."""
    for name in ("db.main.archive.password", "db.admin.password"):
        world.hw(node, "secret", "rotate", name).good()
    for name in ("old-token", "new-token"):
        world.hw(node, "access", "add", name, "--role", "viewer", "--token").good()
    world.hw(node, "access", "rm", "old-token").good()
    world.has_grants = True


def power_cut(world: World, random: Random, node: str) -> None:
    world.machines[node].cut(journal=random.random() < 0.5)
    world.boot(node)


def weeks_running(world: World, random: Random, node: str) -> None:
    days = random.uniform(*WEEKS_DAYS)
    for part in (0.1, 0.5, 0.4):
        world.advance(days * part * DAY)
        time.sleep(3)  # the platform works in between


def weeks_off(world: World, random: Random, node: str) -> None:
    if random.random() < 0.5:
        world.hw(node, "down").good()
    world.machines[node].cut()
    world.advance(random.uniform(*WEEKS_DAYS) * DAY)
    time.sleep(3)  # the other node works alone
    world.boot(node)


ACTIONS = {
    "edit": Action(edit, not_during=("full disk",)),
    "rename": Action(rename, not_during=("full disk",)),
    "deploy": Action(deploy_shop, not_during=("full disk",)),
    "deploy to the edge": Action(deploy_field, not_during=("full disk",)),
    "roll back": Action(roll_back, not_during=("full disk",)),
    "restart": Action(restart, NODES, not_during=("full disk",)),
    "kill": Action(kill, NODES),
    "kill the worker": Action(kill_worker, NODES, not_during=("full disk",)),
    "freeze": Action(freeze, not_during=("full disk",)),
    "freeze at the edge": Action(freeze, (EDGE,), not_during=("full disk", "uplink outage")),
    "rotate secrets": Action(rotate_secrets, not_during=("full disk",)),
    "power cut": Action(power_cut, NODES),
    "rotate the backup key": Action(backups.rotate_key, not_during=AGAINST_BACKUPS),
    "damage the repository": Action(backups.damage_repository, not_during=AGAINST_BACKUPS),
    "lose the machine for a while": Action(backups.lose_machine_for_a_while, not_during=AGAINST_BACKUPS),
    "weeks running": Action(weeks_running),
    "weeks off": Action(weeks_off, NODES),
    "change the history": Action(archives.change_history, not_during=AGAINST_BACKUPS),
}
