"""Redacted responses (`redacted=1`), for console viewers and files that leave the machine. Mandatory for other nodes.

Secrets are removed before any search. Otherwise a filter could reveal them character by character, through the matches,
their number, or where the response ends.
"""

import asyncio

from headworks.foundation.redact import Redactor
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http
from headworks.system.api.request_body import calling_node, is_set


async def redactor_for(context: ApiContext, http: Http) -> Redactor | None:
    """Return the redactor for this response, or None if it may contain secrets."""
    secrets = context.secrets
    if not is_set(http, "redacted") and calling_node(http) is None:
        return None
    return secrets.latest if secrets.is_fresh else await asyncio.to_thread(secrets.redactor)
