"""How well the platform and its machine work, and whether the platform lives and is ready: `/livez`, `/readyz`.

What is judged, and when: `system/health/monitor.py`.
"""

from __future__ import annotations

from msgspec import structs
from starlette.responses import PlainTextResponse

from headworks.errors import NotFound
from headworks.model.health import SEPARATOR, HealthPart, HealthReport, all_parts
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import is_set, number
from headworks.system.health.monitor import shortened
from headworks.system.health.units import UNITS, units

PARTS_MAX = 10_000


@endpoint("GET", "/livez", nodes=True, edges=True)
async def alive(context: ApiContext, http: Http) -> PlainTextResponse:
    """Liveness check: the system process responds."""
    return PlainTextResponse("alive\n")


@endpoint("GET", "/readyz")
async def ready(context: ApiContext, http: Http) -> PlainTextResponse:
    """Readiness check: the boot process responds and the store is writable."""
    trouble = context.state_store.trouble or (
        "" if context.boot_connection.up else "the boot process is not responding"
    )
    return PlainTextResponse(trouble or "ready\n", 503 if trouble else 200)


@endpoint("GET", "/v1/health", query=("part", "all"), numbers=("at",), anywhere=True)
async def health(context: ApiContext, http: Http) -> HealthReport:
    """Measure the health of the platform and its machine.

    With `at`: how it was at that time in the last 24 hours. With `part`: only that part, such as `storage`. With
    `all`: also the units without a problem.
    """
    at = number(http, "at", 0.0, float("inf"))
    if not at:
        await context.survey.poll()
        await context.survey.update()
    report = await context.health.history.at(at) if at else await context.health.measure()
    if is_set(http, "all") and not at and report.enabled:
        everything = shortened(units(await context.health.snapshot(), all_of_them=True), PARTS_MAX)
        report = structs.replace(report, parts=[everything if one.id == UNITS else one for one in report.parts])
    wanted = http.query_params.get("part")
    return structs.replace(report, parts=[_named(report, wanted)]) if wanted else report


def _named(report: HealthReport, wanted: str) -> HealthPart:
    """The part with this id, or the only one whose id ends so."""
    known = list(all_parts(report.parts))
    found = [one for one in known if one.id == wanted] or [
        one for one in known if one.id.endswith(f"{SEPARATOR}{wanted}")
    ]
    if not found:
        groups = ", ".join(one.id for one in report.parts)
        raise NotFound(
            f"cannot find the health component {wanted!r}", hint=f"available groups: {groups}", code="no_such_part"
        )
    return found[0]
