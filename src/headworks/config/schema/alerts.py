"""The keys of `alerts:`."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from headworks.config.schema.field_types import Duration, Text
from headworks.config.schema.section import Section, one_or_many
from headworks.deprecations import Added


class Alerts(Section):
    """Controls when a condition raises an alert, and who is notified. Alerts are also recorded as events."""

    to: Annotated[list[Text], one_or_many, Added("0.3.0")] = Field(
        default=[],
        description="A URL or a list of URLs that receive every alert, reminder and recovery: `https://HOST/PATH` for "
        "a webhook, or `smtp://USER:${secret:NAME}@HOST?to=ADDRESS` for mail. `${secret:NAME}` can hold a whole URL.",
    )
    heartbeat: Annotated[Text | None, Added("0.3.0")] = Field(
        default=None,
        description="A URL that is requested periodically while the platform can do its work, so that an external "
        "monitor notices when the requests stop.",
    )
    heartbeat_every: Duration = Field(default=60.0, description="Interval between heartbeats.")
    after: Duration = Field(
        default=30.0,
        description="How long a problem must last to raise an alert, so that planned restarts and brief failures raise "
        "none. The alert is resolved once the problem has been absent for the same time.",
    )
    failed_after: Duration = Field(
        default=0.0,
        description="Like `after`, for a unit in the `failed` state, such as a task with no retries left. Such a unit "
        "does not recover by itself, so the default is to alert immediately.",
    )
    remind: Duration = Field(
        default=7200.0,
        description="Interval between reminders until the alert is resolved or acknowledged. `0` disables reminders.",
    )
