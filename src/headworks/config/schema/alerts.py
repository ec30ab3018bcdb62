"""When people are told of a problem: the keys of `alerts:`."""

from __future__ import annotations

from pydantic import Field

from headworks.config.schema.field_types import Duration
from headworks.config.schema.section import Section


class Alerts(Section):
    """When a problem becomes an alert. Events tell of it, and start the tasks that send messages."""

    after: Duration = Field(
        default=30.0,
        description="A problem must last so long; planned restarts and short failures are over by then. It is solved "
        "when all was well for the same time.",
    )
    failed_after: Duration = Field(
        default=0.0,
        description="The same for a unit in the state `failed`, such as a task without further retries. Headworks does "
        "not try it again, so by default people are told at once.",
    )
    remind: Duration = Field(
        default=7200.0,
        description="People are reminded of an alert so often, until it is solved or a person takes care of it. `0`: "
        "never.",
    )
