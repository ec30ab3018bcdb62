"""The checks of `hw doctor`.

A check is a read-only function that takes a `CheckedPlatform` and yields a `Problem` for each fault, or a `Remark`
about its coverage. Its name is the check's ID, and the first line of its docstring is the title. Every check must have
a test that causes the real fault.

`catalog.py` collects the checks from the other modules.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any, NamedTuple

lazy import msgspec

from headworks.client import Client
from headworks.client.boot import connect_to_boot, pid_of
from headworks.client.responses import Condition, UnitShape
from headworks.errors import Error
from headworks.home import Layout
lazy from headworks.model.specs import PlatformSpec


class Problem(NamedTuple):
    """A fault and its fix."""

    text: str
    fix: str


class Remark(NamedTuple):
    """A note on the coverage of a check."""

    text: str


@dataclass(frozen=True, eq=False)  # hashed by identity, for `lru_cache`
class CheckedPlatform:
    """A home and the reports of its processes, each fetched once and on demand.

    `thorough` is set if the user named the checks, which lifts their time limits.
    """

    home: Path
    thorough: bool = False
    reported: list[str] = field(default_factory=list)  # the problems that earlier checks have found

    @cached_property
    def client(self) -> Client:
        """An API client with a short timeout."""
        return Client(self.home, read_s=5.0)

    @cached_property
    def boot_pid(self) -> int | None:
        """The PID of the boot process, if it is running."""
        return pid_of(self.home)

    @cached_property
    def hello(self) -> dict[str, Any] | None:
        """Boot's report on itself and the system process; None if it does not respond."""
        return self._query_boot("hello")

    @cached_property
    def runs(self) -> dict[str, Any] | None:
        """The runs that boot has started or adopted."""
        return self._query_boot("list")

    @cached_property
    def units(self) -> list[UnitShape]:
        """All instances, if the system process responds."""
        return list(self._query_system("/v1/units").get("units") or [])

    @cached_property
    def spec(self) -> PlatformSpec | None:
        """The applied configuration, if the system process responds."""
        raw = self._query_system("/v1/config?all=1").get("spec")
        return msgspec.convert(raw, PlatformSpec) if raw else None

    @cached_property
    def topics(self) -> dict[str, Any]:
        """The location and status of the topics, if the system process responds."""
        return self._query_system("/v1/topics")

    @cached_property
    def nodes(self) -> dict[str, Any]:
        """The nodes of the cluster, if there is one and the system process responds."""
        return self._query_system("/v1/nodes") if (self.home / Layout.NODE_IDENTITY).exists() else {}

    @cached_property
    def conditions(self) -> list[Condition]:
        """This node's conditions, if the system process responds."""
        return list(self._query_system("/v1/platform").get("conditions") or [])

    def _query_boot(self, op: str) -> dict[str, Any] | None:
        try:
            with connect_to_boot(self.home, timeout_s=5.0) as boot:
                return boot.call(op)
        except Error:
            return None

    def _query_system(self, target: str) -> dict[str, Any]:
        try:
            return self.client.call("GET", target)
        except Error:
            return {}


Check = Callable[[CheckedPlatform], Iterator[Problem | Remark]]
