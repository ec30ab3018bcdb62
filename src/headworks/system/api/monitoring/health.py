"""The health of the platform and its machine, and the probes `/livez` and `/readyz`.

`system/health/monitor.py` performs the checks.
"""

from msgspec import structs
from starlette.responses import PlainTextResponse

from headworks.errors import NotFound
from headworks.model.health.tree import SEPARATOR, HealthPart, HealthReport, all_parts
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import is_set, number
from headworks.system.health.monitor import truncate_group
from headworks.system.health.units import UNITS, units

PARTS_MAX = 10_000


@endpoint("GET", "/livez", role="admin", nodes=True, edges=True)
async def alive(context: ApiContext, http: Http) -> PlainTextResponse:
    """Liveness check: the system process responds."""
    return PlainTextResponse("alive\n")


@endpoint("GET", "/readyz", role="admin")
async def ready(context: ApiContext, http: Http) -> PlainTextResponse:
    """Readiness check: the boot process responds and the store is writable."""
    problem = context.state_store.trouble or (
        "" if context.boot_connection.up else "the boot process is not responding"
    )
    return PlainTextResponse(problem or "ready\n", 503 if problem else 200)


@endpoint("GET", "/v1/health", role="viewer", query=("part", "all"), numbers=("at",), anywhere=True)
async def health(context: ApiContext, http: Http) -> HealthReport:
    """Measure the health of the platform and its machine.

    `at` selects a time in the last 24 hours, and `part` one part, such as `storage`. `all` includes healthy units.
    """
    at = number(http, "at", 0.0, float("inf"))
    if not at:
        await context.survey.poll()
        await context.survey.update()
    report = await context.health.history.at(at) if at else await context.health.measure()
    if is_set(http, "all") and not at and report.enabled:
        all_units = truncate_group(units(await context.health.snapshot(), include_healthy=True), PARTS_MAX)
        report = structs.replace(report, parts=[all_units if part.id == UNITS else part for part in report.parts])
    part_id = http.query_params.get("part")
    return structs.replace(report, parts=[_find_part(report, part_id)]) if part_id else report


def _find_part(report: HealthReport, selector: str) -> HealthPart:
    """Return the part with this ID, or else the first whose ID has it as a suffix."""
    parts = list(all_parts(report.parts))
    matches = [part for part in parts if part.id == selector] or [
        part for part in parts if part.id.endswith(f"{SEPARATOR}{selector}")
    ]
    if not matches:
        groups = ", ".join(part.id for part in report.parts)
        raise NotFound(
            f"cannot find the health component {selector!r}", hint=f"available groups: {groups}", code="no_such_part"
        )
    return matches[0]
