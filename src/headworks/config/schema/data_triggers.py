"""Schema of the triggers that wait for records of a topic or files of a folder.

Read next: `config/building/data_triggers.py`, for what becomes of them. How to use them: docs/how-to/data-triggers.md.
"""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from headworks.config.schema.field_types import Boolean, Constant, Duration, Integer, Size, one_of
from headworks.config.schema.section import Section
from headworks.model.trigger_input import INPUT_ITEMS_MAX
from headworks.model.triggers import Mode


class InputTrigger(Section):
    """What records and files have in common: how many start a run, and what it gets."""

    mode: Annotated[Mode, one_of] = Field(
        default="each",
        description="`each`: a run for every one, or every `count`; `batch`: for up to `count`, after `within` also"
        " for fewer; `coalesce`: for all that are waiting.",
    )
    count: Integer = Field(
        default=1, ge=1, le=INPUT_ITEMS_MAX, description="The number of records or files that start a run."
    )
    within: Duration | None = Field(
        default=None,
        description="The time within which `count` must arrive. For `batch`: after this time a run starts with fewer.",
    )
    absent: Duration | None = Field(
        default=None, description="Start once when none has arrived for this time; the next one that arrives resets it."
    )


class DataTrigger(InputTrigger):
    """Records of a topic start a task. It finds them in the file `$HEADWORKS_RECORDS`, one JSON object a line."""

    topic: Constant = Field(description="The topic's name in `topics:`, or `events`: what `hw events` shows.")
    key: Constant = Field(default="", description="Only records whose key matches this pattern: `pump-*`.")
    where: Constant = Field(
        default="",
        description='Only records that meet this condition: `value.temperature > 80 and headers.site == "n"`.',
    )


class FileTrigger(InputTrigger):
    """Files start a task once they are complete. A path alone is short for `{path: …}`."""

    path: Constant = Field(
        description="A pattern for the files: `inbox/*.csv`; `**` is any number of folders. Relative to this file."
    )
    ignore_case: Boolean = Field(
        default=False, description="Capitals do not matter behind the fixed folder: `*.csv` also takes `DATA.CSV`."
    )
    stable: Duration = Field(default=5.0, description="A file is complete when it has not changed for this time.")
    size_min: Size = Field(default=0, description="Smaller files are not complete, however old they are.")
