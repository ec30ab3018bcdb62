"""The schema of stages: services that move records from one place to others, and may change them on the way.

What becomes of them: `config/building/stages.py`, then `headworks/stage/`.
"""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from headworks.config.schema.field_types import Boolean, Command, Constant, Duration, Text, one_of
from headworks.config.schema.section import one_or_many
from headworks.config.schema.units import Service
from headworks.model.stages import Start


class Stage(Service):
    """A service that reads records, and writes them elsewhere. It has all keys of a service, too."""

    from_: Text | None = Field(
        default=None,
        alias="from",
        description="Where it reads: a topic, `kafka://HOST:PORT/TOPIC` for one of another cluster, a table as "
        "`postgresql://HOST/DATABASE?table=NAME&by=COLUMN` or `sqlite:FILE?table=NAME&by=COLUMN`, or `shared:TOPIC` "
        "for a topic of all nodes, from a node with topics of its own. Required, here or in the class.",
    )
    to: Annotated[list[Text], one_or_many] = Field(
        default=[],
        description="Where it writes: one address like those of `from`, or a list. Each gets all records, and a slow "
        "one does not delay the others. Required, here or in the class.",
    )
    sql: Text | None = Field(
        default=None,
        description="A SELECT in SQLite's SQL that makes new records of each record, such as `select * from records "
        "where quality = 'good'`. Columns are `key`, `time`, `headers` and the fields of the value.",
    )
    command: Command | None = Field(
        default=None,
        description="For a stage: a program that reads records as lines of JSON and writes new ones, such as `[jq, -c, "
        "'select(.value.ok)']`. It is started for each batch.",
    )
    plugin: Constant | None = Field(
        default=None,
        description="A Python function that makes new records of each record, from a package that `hw plugin add` has "
        "installed.",
    )
    options: dict[str, Text] = Field(default={}, description="Keyword arguments for the `plugin`, as texts.")
    window: Duration | None = Field(
        default=None,
        description="`sql` sees all records of a window of this length together, by their own time, such as `1m` for "
        "averages of each minute. Default: it sees one record at a time.",
    )
    late: Duration = Field(default=0.0, description="How long a window waits for records that come late.")
    bypass: Boolean = Field(default=False, description="`true`: records pass without `sql`, `command` or `plugin`.")
    formerly: Text | None = Field(
        default=None,
        description="The first name of a stage that was renamed. It continues where it has stopped under this name, "
        "and its consumer groups keep the name.",
    )
    start: Annotated[Start, one_of] = Field(
        default="oldest", description="Where a new stage begins: with the `oldest` record, or with the `newest`."
    )
