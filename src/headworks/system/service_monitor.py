"""Reports a condition while other accounts can modify the code of the platform's Windows service.

A running platform is never stopped for this. Read next: `host/service_code.py`.
"""

import asyncio
from pathlib import Path

from headworks.host.service_code import find_exposed_code, service_name
from headworks.model.health.conditions import Condition
from headworks.native import IS_WINDOWS
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import repeat
lazy from headworks.native import services  # Linux need not load it

CONDITION = "service-code"
CHECK_S = 60.0


async def watch_service_code(home: Path, controller: Controller) -> None:
    """Run until cancelled."""

    async def check() -> float:
        controller.conditions.set(CONDITION, await asyncio.to_thread(_conditions, home))
        return CHECK_S

    if IS_WINDOWS:
        await repeat(check, asyncio.Event())


def _conditions(home: Path) -> list[Condition]:
    if not services.is_installed(service_name(home)):
        return []
    try:
        exposed = find_exposed_code(home)
    except OSError as error:
        text = f"cannot check who can modify the service's code in {error.filename}: {error.strerror}"
        return [Condition(CONDITION, text, "let the service's account read the permissions", final=True)]
    if exposed is None:
        return []
    text = f"the Windows service is unsafe, because {exposed.problem}"
    return [Condition(CONDITION, text, exposed.repair, final=True)]
