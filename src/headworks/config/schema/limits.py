"""The schema of `limits:`, which holds both cgroup limits (per run) and rlimits (per process)."""

import re
from typing import Any

from pydantic import Field, ValidationInfo, field_validator, model_validator

from headworks.config.schema.field_types import Integer, Limit, Number, Size, constant
from headworks.config.schema.section import Section
from headworks.model.limits import CPUS_MAX

CGROUP_KEYS = ("memory", "cpus", "pids")
MEMORY_BYTES_MIN = 4_000_000
CPUS_MIN = 0.01
PLAUSIBLE_CPUS_MAX = 24  # a larger `cpu` may mean seconds
PIDS_MAX = 4_194_304  # the kernel's maximum


def _rlimit(subject: str, alias: str | None = None) -> Any:
    return Field(default=None, alias=alias, description=f"{subject} (rlimit).")


class UnitLimits(Section):
    """Resource limits. `memory`, `cpus` and `pids` require cgroup v2. An rlimit is one value, or [soft, hard]."""

    memory: Size | None = Field(
        default=None, description="Memory per run, at least `4MB`. A run that exceeds it is killed."
    )
    cpus: Number | None = Field(
        default=None, ge=CPUS_MIN, le=CPUS_MAX, description="CPUs per run, such as `1.5`. A busier run is throttled."
    )
    pids: Integer | None = Field(default=None, ge=1, le=PIDS_MAX, description="Processes and threads per run.")
    address_space: Limit | None = _rlimit("Address space per process", "as")
    core: Limit | None = _rlimit("Core dump size")
    cpu: Limit | None = Field(
        default=None,
        description="Total CPU time per process, such as `30s` (rlimit). A fraction, or a number next to `memory` or "
        "`pids`, means `cpus`.",
    )
    data: Limit | None = _rlimit("Data segment size")
    fsize: Limit | None = _rlimit("File size")
    memlock: Limit | None = _rlimit("Locked memory")
    msgqueue: Limit | None = _rlimit("Size of POSIX message queues")
    nice: Limit | None = _rlimit("Priority ceiling")
    nofile: Limit | None = _rlimit("Open files per process")
    nproc: Limit | None = _rlimit("Processes of the unit's user")
    rss: Limit | None = _rlimit("Ignored by Linux; use `memory`")
    rtprio: Limit | None = _rlimit("Real-time priority ceiling")
    rttime: Limit | None = _rlimit("Real-time CPU time without blocking, in microseconds")
    sigpending: Limit | None = _rlimit("Queued signals")
    stack: Limit | None = _rlimit("Stack size")

    @field_validator("memory")
    @classmethod
    def _enough_to_start(cls, value: int) -> int:
        if value < MEMORY_BYTES_MIN:
            raise ValueError("the memory limit is too small: use at least 4MB")
        return value

    @model_validator(mode="before")
    @classmethod
    def _cpu_as_quota(cls, limits: Any, info: ValidationInfo) -> Any:
        """Read a bare number in `cpu` as `cpus` if it is a fraction or next to a cgroup limit."""
        if not isinstance(limits, dict) or not isinstance(limits.get("cpu"), str):
            return limits
        try:
            text = constant(limits["cpu"], info)
        except ValueError:  # the field's validator reports it
            return limits
        has_cgroup = any(limits.get(key) is not None for key in CGROUP_KEYS)
        if not re.fullmatch(r"\d*\.?\d+", text, re.ASCII) or (text.isdigit() and not has_cgroup):
            return limits
        if limits.get("cpus") is not None or not CPUS_MIN <= float(text) <= PLAUSIBLE_CPUS_MAX:
            raise ValueError(
                f"`cpu: {text}` is ambiguous: use `cpus` for a number of CPUs, or `cpu: {text}s` for total CPU time"
            )
        return {key: value for key, value in limits.items() if key != "cpu"} | {"cpus": float(text)}
