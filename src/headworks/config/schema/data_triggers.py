"""The schema of data and file triggers.

Read next: `config/building/data_triggers.py`, which builds them. User guide: docs/programs/dependencies.md.
"""

from typing import Annotated, Literal

from pydantic import Field

from headworks.config.schema.field_types import Boolean, Constant, Duration, Integer, Size, one_of
from headworks.config.schema.section import Section
from headworks.model.scheduling.trigger_input import INPUT_ITEMS_MAX
from headworks.model.scheduling.triggers import Mode


class InputTrigger(Section):
    """Batching settings shared by data and file triggers."""

    mode: Annotated[Mode, one_of] = Field(
        default="each",
        description="`each` starts a run per record or file, or per `count` of them. `batch` starts a run with up to "
        "`count`, or with fewer once `within` has elapsed. `coalesce` starts one run for all pending input.",
    )
    count: Integer = Field(
        default=1, ge=1, le=INPUT_ITEMS_MAX, description="The number of records or files that start a run."
    )
    within: Duration | None = Field(
        default=None,
        description="Period within which `count` records or files must arrive. For `batch`, the longest wait for a "
        "full batch.",
    )
    absent: Duration | None = Field(
        default=None,
        description="Start one run when no input has arrived for this long. The next record or file re-arms the "
        "trigger.",
    )


class DataTrigger(InputTrigger):
    """Starts a task when records arrive in a topic. The task reads them as JSON lines from the file
    `$HEADWORKS_RECORDS`.
    """

    topic: Constant = Field(
        description="A topic declared in `topics:`, or `events` for the platform's event log (see `hw events`)."
    )
    key: Constant = Field(default="", description="Only records whose key matches this pattern, such as `pump-*`.")
    where: Constant = Field(
        default="",
        description='Only records that meet this condition: `value.temperature > 80 and headers.site == "n"`.',
    )
    formerly: Constant = Field(
        default="",
        description="The task, as `NAME` or `APP/NAME`, that had this trigger before it was renamed or moved. The "
        "trigger takes over its unprocessed records.",
    )
    start: Annotated[Literal["oldest", "newest"], one_of] = Field(
        default="newest",
        description="Where a new trigger begins in an existing topic. Set it to replace another task's trigger without "
        "taking over its records.",
    )
    per_key: Boolean = Field(
        default=False,
        description="With `absent`: start a run for each key that falls silent, or one run if all of them do.",
    )


class FileTrigger(InputTrigger):
    """Starts a task when matching files are complete. A path is shorthand for `{path: …}`."""

    path: Constant = Field(
        description="Glob pattern relative to this file, such as `inbox/*.csv`. `**` matches any number of directories."
    )
    ignore_case: Boolean = Field(
        default=False,
        description="Ignore case after the fixed directory prefix, so that `*.csv` also matches `DATA.CSV`.",
    )
    stable: Duration = Field(default=5.0, description="How long a file must remain unchanged to count as complete.")
    size_min: Size = Field(default=0, description="Minimum size of a complete file, regardless of its age.")
