"""Rejects a restart if the new run is certain to fail, so that the old run keeps running.

Every start checks for a missing directory, program, user, variable or secret (`system/runs/spawn_request.py`). For a
restart that is too late, because the old run has already exited.

If the check hangs, as on an unreachable network drive, the request is accepted and the start reports the error.

Called by `api/supervision/requests.py`.
"""

import asyncio
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import Future

from headworks.errors import Error, Refused
from headworks.host.volumes.local import LocalVolume, volumes_of
from headworks.model.state import Instance, State
from headworks.system.runs import spawn_request
from headworks.system.runs.spawn_request import Installation

CHECK_TIMEOUT_S = 2.0  # timeout of the check
NAMED_MAX = 5
_hanging: list[Future[list[tuple[str, Error]]]] = []  # timed-out checks; no new one starts until they finish


async def check_restart(installation: Installation, state: State, verb: str, targets: Sequence[str]) -> None:
    """Raise Refused when a run would be stopped for this request and could not start again."""
    replaced = [
        instance for name in targets if (instance := state.instances.get(name)) and _is_replaced(state, instance, verb)
    ]
    if not replaced or any(not check.done() for check in _hanging):
        return
    _hanging.clear()
    outcome, until = Future[list[tuple[str, Error]]](), time.monotonic() + CHECK_TIMEOUT_S

    def run_checks() -> None:
        failures: list[tuple[str, Error]] = []
        try:
            failures += unstartable_units(installation, state, replaced, until)
        finally:
            outcome.set_result(failures)

    threading.Thread(target=run_checks, name="restartable", daemon=True).start()
    done, _ = await asyncio.wait([asyncio.wrap_future(outcome)], timeout=CHECK_TIMEOUT_S)
    if not done:
        _hanging.append(outcome)
    elif failures := outcome.result():
        raise refusal(verb, failures)


def _is_replaced(state: State, instance: Instance, verb: str) -> bool:
    """Whether the request stops a run in order to start another (`core/supervision/operator_requests.py`)."""
    spec = state.unit(instance.unit)
    if spec is None or instance.held or instance.run is None or instance.run.stop_at is not None:
        return False
    if verb == "reload":
        return spec.kind == "service" and instance.up and spec.reload_signal is None
    return verb == "restart"


def unstartable_units(
    installation: Installation, state: State, instances: Sequence[Instance], until: float
) -> Iterator[tuple[str, Error]]:
    """Yield each unit whose next run cannot start, with the error. Units not reached by `until` are skipped."""
    seen: set[str] = set()
    for instance in instances:
        spec = state.unit(instance.unit)
        if spec is None or state.spec is None or instance.unit in seen or time.monotonic() > until:
            continue
        seen.add(instance.unit)
        run = f"{instance.name}#{instance.number + 1}"
        try:
            for volume in volumes_of(installation.home, spec):
                LocalVolume(installation.home, volume).check_usable(run)
            spawn_request.check(spawn_request.expand(installation, state.spec, spec, run), run)
        except Error as error:
            yield instance.unit, error
        except OSError, ValueError, LookupError:
            continue  # the start will report it


def refusal(verb: str, failures: Sequence[tuple[str, Error]]) -> Refused:
    """Build the error that lists the reason for each unit."""
    reasons = [f"{unit}: {error.message.partition(': ')[2] or error.message}" for unit, error in failures[:NAMED_MAX]]
    more = f"; and {len(failures) - NAMED_MAX} more" if len(failures) > NAMED_MAX else ""
    hint = f"nothing was stopped; {failures[0][1].hint}".removesuffix("; ")
    return Refused(
        f"cannot {verb} {'; '.join(reasons)}{more}",
        hint=hint,
        code="cannot_start",
        units=[unit for unit, _ in failures],
    )
