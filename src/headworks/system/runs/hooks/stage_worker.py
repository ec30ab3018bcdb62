"""Decides which stages share a worker process, and which rules share a stage.

A stage that does not stop takes its worker with it (`stage/worker.py`). That only delays most stages, but a live source
misses readings. Live sources therefore never share a worker with a stage whose query or target can block.
Rules lose nothing in a restart, so on a small plant they save an interpreter by sharing theirs with local stages.
"""

import hashlib
import os
import re
import shutil
import threading
import time
from contextlib import suppress
from functools import lru_cache
from math import inf
from pathlib import Path

from headworks.connector_api.claims import digest
from headworks.connector_api.registry import LOCAL_ARCHIVE_KINDS, SOURCES, driver_plugin_of, parse_with_placeholders
from headworks.home import Layout
from headworks.host import installed_code
from headworks.host.placeholder_shell import DOORS, joining_command, worker_name
from headworks.host.stage_workers import (
    DIRECTORY_VARIABLE,
    POOL_VARIABLE,
    RULES_POOL,
    RULES_VARIABLE,
    WATCHDOG_S,
    WATCHDOG_VARIABLE,
)
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.stage.specs import StageSpec
from headworks.native import IS_LINUX
from headworks.system.runs.hooks.interface import PendingRun, RunHook

LIVE_POOL, QUERY_POOL = "live", "query"
QUERY_POOLS_MAX = 8  # each costs an interpreter; the last one takes all remaining stages
CODE_CHECK_S = 1.0  # the stages that start within this time share one check of the installed code
UNUSED_DOOR_S = 86400.0  # after which a door is removed; the next stage would create it again
_SHELL_VARIABLE = re.compile(r"(?!(IFS|OPTIND|PS[124]|LINENO|PPID)$)[A-Za-z_]\w*", re.ASCII)  # passed on unchanged
SMALL_PLANT_STAGES_MAX = 20  # including sources and rules
_UNBOUNDED_SQL = re.compile(r"\b(union|regexp)|\$\{", re.IGNORECASE)  # recursion, backtracking, or a query in a file
_REPEATED_GROUP = re.compile(r"\)[+*{]")


class StageWorkerHook(RunHook):
    """Gives a stage a watchdog, and lets it join a worker. The digest omits both, so an update restarts no stage."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._code = 0
        self._code_checked_at = -inf

    def prepare(self, run: PendingRun) -> None:
        if run.unit.stage is None:
            return
        if not run.unit.watchdog_s:
            run.request.watchdog_s = WATCHDOG_S
            run.request.env[WATCHDOG_VARIABLE] = "1"
        if shares_worker(run.unit):
            run.request.env[DIRECTORY_VARIABLE] = f"{run.installation.home}/{Layout.STAGE_WORKERS}"
            run.request.env[POOL_VARIABLE] = worker_pool(run.unit.stage, run.platform)
            workers = worker_name((run.launch.argv[0], self._code_version()), run.request.cwd, run.request.env)
            if run.unit.stage.rule is not None:
                run.request.env[RULES_VARIABLE] = digest(workers, run.unit.stage.source)
            if _can_join_from_shell(run):
                with suppress(OSError):  # the interpreter needs no door
                    run.request.argv = joining_command(self._door(run, workers), run.launch.argv)

    def _door(self, run: PendingRun, workers: str) -> str:
        """Create the door of the workers that this run may join."""
        doors = Path(run.request.env[DIRECTORY_VARIABLE], DOORS)
        door = doors / workers
        if not door.is_dir():
            doors.parent.mkdir(0o700, parents=True, exist_ok=True)
            door.mkdir(0o700, parents=True, exist_ok=True)
            _remove_unused(doors)
        os.utime(door)
        return str(door)

    def _code_version(self) -> int:
        with self._lock:
            if time.monotonic() - self._code_checked_at > CODE_CHECK_S:
                self._code = hash(tuple(installed_code.file_versions()))  # of integers, so equal in every process
                self._code_checked_at = time.monotonic()
            return self._code


def _can_join_from_shell(run: PendingRun) -> bool:
    """A shell cannot pass sockets to a worker, and it drops or changes some variables."""
    has_descriptors = run.launch.listen or run.request.ready_fd
    is_plain_command = run.request.argv == list(run.launch.argv)
    return is_plain_command and not has_descriptors and all(map(_SHELL_VARIABLE.fullmatch, run.request.env))


def _remove_unused(doors: Path) -> None:
    for door in doors.iterdir():
        if time.time() - door.stat().st_mtime > UNUSED_DOOR_S:
            shutil.rmtree(door, ignore_errors=True)


def shares_worker(unit: UnitSpec) -> bool:
    """Whether the unit is a stage that runs only built-in code and has no setting that applies to a whole process."""
    if not IS_LINUX:
        return False
    if unit.stage is None or unit.own_process or unit.stage.program or unit.stage.plugin or unit.stage.instances > 1:
        return False
    if driver_plugin_of(unit.stage.source):
        return False
    has_identity = unit.user or unit.group or unit.umask is not None or unit.tty or unit.stdin != "null"
    has_limits = unit.needs_cgroup or unit.limits or unit.nice or unit.cpus or unit.watchdog_s
    has_signals = unit.stop.signal.upper().removeprefix("SIG") not in ("TERM", "INT") or unit.reload_signal
    return not (has_identity or has_limits or has_signals)


def worker_pool(stage: StageSpec, platform: PlatformSpec) -> str:
    """Only stages of the same pool share a worker."""
    pool = _preferred_pool(stage)
    if not pool and _fits_beside_rules(platform):
        return RULES_POOL
    if not pool.startswith(QUERY_POOL):
        return pool
    pools = {_preferred_pool(unit.stage) for unit in platform.units.values() if unit.stage is not None}
    separate = sorted(name for name in pools if name.startswith(QUERY_POOL))[: QUERY_POOLS_MAX - 1]
    return pool if pool in separate else QUERY_POOL


def _preferred_pool(stage: StageSpec) -> str:
    sql = stage.sql if stage.rule is None else stage.rule.sql
    if not _may_backtrack(sql):
        if stage.rule is not None:
            return RULES_POOL
        if SOURCES[_kind(stage.source)].replayable:
            return ""
        if not (stage.lookups or _UNBOUNDED_SQL.search(sql)):
            return LIVE_POOL
    return f"{QUERY_POOL}-{hashlib.blake2b(ascii(sql).encode(), digest_size=4).hexdigest()}"


def _fits_beside_rules(platform: PlatformSpec) -> bool:
    """Whether the plant is small, and all stages of the general worker can join the rules, which saves that worker."""
    units = [unit for unit in platform.units.values() if unit.stage is not None]
    if len(units) > SMALL_PLANT_STAGES_MAX:
        return False
    stages = [unit.stage for unit in units if unit.stage is not None and shares_worker(unit)]
    has_rules = any(_preferred_pool(stage) == RULES_POOL for stage in stages)
    return has_rules and all(_is_local(stage) for stage in stages if not _preferred_pool(stage))


def _is_local(stage: StageSpec) -> bool:
    """Whether a stage has a bounded query, and uses only the platform's topics and directories of Parquet files."""
    if stage.lookups or _UNBOUNDED_SQL.search(stage.sql):
        return False
    addresses = map(parse_with_placeholders, (stage.source, *stage.targets))
    return all(address.is_platform_topic or address.kind in LOCAL_ARCHIVE_KINDS for address in addresses)


def _may_backtrack(sql: str) -> bool:
    """Whether a regular expression repeats a group, as `(a+)+` does. A match holds the GIL, however long it takes."""
    return "regexp" in sql.casefold() and any(_REPEATED_GROUP.search(text) for text in sql.split("'")[1::2])


@lru_cache(maxsize=4096)
def _kind(address: str) -> str:
    return parse_with_placeholders(address).kind
