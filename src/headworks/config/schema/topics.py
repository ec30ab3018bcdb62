"""Topics, as a file declares them: which keys they have and what each means.

Read next: `config/building/topics.py`, for what becomes of them; `config/building/schema_evolution.py`, for how the
schema of records may change.
"""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import BeforeValidator, Field

from headworks.config.schema.field_types import Boolean, Constant, Duration, Integer, Lifetime, Size, one_of
from headworks.config.schema.section import Section, number_or_many, scalar_as


class Retention(Section):
    """How long records are kept. The limit that is reached first applies."""

    time: Lifetime = Field(default=7 * 86400.0, description="Older records are removed; `forever` keeps them.")
    size: Size | None = Field(
        default=None, description="The oldest records are removed when a partition is larger. Default: no limit."
    )


class RecordSchema(Section):
    """What the values of a topic's records look like."""

    file: Constant = Field(description="A JSON Schema; its own `version` (`1.0` without one) is that of the records.")
    compatibility: Annotated[Literal["backward", "forward", "full", "none"], one_of] = Field(
        default="backward",
        description="What a new minor version must keep: new readers read old records, old readers new ones, or both.",
    )
    violation: Annotated[Literal["refuse", "dead-letter"], one_of] = Field(
        default="refuse",
        description="What happens to invalid records: the topic refuses them, or readers send them to the dead "
        "letters.",
    )
    convert: dict[str, Constant] = Field(
        default={},
        description="By older version, SQL that makes the next version of its records for readers: "
        "`{1.0: \"select *, 'EUR' as currency from records\"}`.",
    )


class Topic(Section):
    """A log of records that any Kafka client can write and read."""

    partitions: Integer = Field(
        default=1,
        ge=1,
        le=10_000,
        description="The number of readers of a group that can share the work. It can only grow.",
    )
    replicas: Integer | None = Field(
        default=None,
        ge=1,
        le=100,
        description="How many nodes of a Kafka cluster keep a copy. Default: 3, or as many as there are nodes.",
    )
    retention: Annotated[Retention, BeforeValidator(scalar_as("time"), json_schema_input_type=str | Retention)] = Field(
        default=Retention.defaults(), description="How long records are kept. A time alone is short for `{time: …}`."
    )
    durability: Annotated[Literal["group", "each", "none"], one_of] = Field(
        default="group",
        description="When a write is acknowledged: after a sync shared with others, after its own sync, or without "
        "a sync.",
    )
    compact: Boolean = Field(
        default=False, description="Keep the newest record of each key, however old it is, and remove the others."
    )
    record: Annotated[
        RecordSchema | None, BeforeValidator(scalar_as("file"), json_schema_input_type=str | RecordSchema)
    ] = Field(
        default=None, alias="schema", description="What its records look like. A file alone is short for `{file: …}`."
    )
    settings: dict[str, Constant] = Field(
        default={},
        description="Other settings of the topic, by the names that Kafka gives them: `{max.message.bytes: 5000000}`.",
    )
    accepts: Annotated[list[Integer], number_or_many] = Field(
        default=[],
        description="Major versions of records that readers accept; others become dead letters. Default: all.",
    )
    attempts: Integer = Field(
        default=5,
        ge=1,
        le=1000,
        description="How often a reader tries to process a record before it becomes a dead letter.",
    )
    backoff: Duration = Field(
        default=1.0, description="Wait before the second attempt; it doubles with each further one."
    )
