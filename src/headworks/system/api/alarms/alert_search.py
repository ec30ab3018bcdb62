"""Applies the parameter `search` to a list of open alerts. Read first: `model/alarms/search.py`."""

import asyncio

import msgspec

from headworks.model.alarms.search import alert_line
from headworks.model.search import Search
from headworks.system.alarms.shapes import AlertShape
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http
from headworks.system.api.redacted import redactor_for


async def search_alerts(context: ApiContext, http: Http, alerts: list[AlertShape]) -> list[AlertShape]:
    """The matching alerts, in the same order."""
    search = Search(http.query_params.get("search", ""))
    if not search:
        return alerts
    redactor = await redactor_for(context, http)
    hide = redactor.known if redactor else str
    return await asyncio.to_thread(
        lambda: [alert for alert in alerts if search.matches(alert_line(msgspec.to_builtins(alert), hide))]
    )
