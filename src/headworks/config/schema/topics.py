"""The keys of `topics:`.

Read next: `config/building/topics.py`; `config/building/schema_evolution.py` for the compatibility of record schemas.
"""

from typing import Annotated, Literal

from pydantic import BeforeValidator, Field

from headworks.config.schema.field_types import Boolean, Constant, Duration, Integer, Lifetime, Size, one_of
from headworks.config.schema.label_selectors import LabelNames
from headworks.config.schema.section import Section, number_or_many, scalar_as


class Retention(Section):
    """How long records are kept. The limit that is reached first applies."""

    time: Lifetime = Field(
        default=7 * 86400.0,
        description="Maximum age of records, or `forever`, which is the default if `size` is set. The embedded broker "
        "keeps older records until all declared readers have consumed them, or the disk is low.",
    )
    size: Size | None = Field(
        default=None,
        description="Maximum size of a partition. The oldest records are removed first, even if they are unread. "
        "Default: unlimited.",
    )
    strict: Boolean = Field(
        default=False, description="Delete records at `time` even if a declared reader has not consumed them."
    )


class RecordSchema(Section):
    """The schema of a topic's record values."""

    file: Constant = Field(
        description="A JSON Schema file. Its `version` property (default `1.0`) is the schema version of the records."
    )
    compatibility: Annotated[Literal["backward", "forward", "full", "none"], one_of] = Field(
        default="backward",
        description="Compatibility required of a new minor version: new consumers can read old records (`backward`), "
        "old consumers can read new records (`forward`), or both (`full`).",
    )
    violation: Annotated[Literal["refuse", "dead-letter"], one_of] = Field(
        default="refuse",
        description="Whether the topic rejects invalid records or consumers move them to the dead-letter topic.",
    )
    convert: dict[str, Constant] = Field(
        default={},
        description="For each older version, SQL that converts its records to the next version when they are read: "
        "`{1.0: \"select *, 'EUR' as currency from records\"}`.",
    )


class Topic(Section):
    """A log of records that any Kafka client can write and read."""

    partitions: Integer = Field(
        default=1,
        ge=1,
        le=10_000,
        description="Number of partitions, which limits the parallelism of a consumer group. It can only be increased.",
    )
    replicas: Integer | None = Field(
        default=None,
        ge=1,
        le=100,
        description="Replication factor on an external Kafka cluster. Default: 3, or the number of brokers if there "
        "are fewer.",
    )
    retention: Annotated[Retention, BeforeValidator(scalar_as("time"), json_schema_input_type=str | Retention)] = Field(
        default=Retention.defaults(),
        description="How long records are kept. A duration is shorthand for `{time: …}`. Default: 7 days.",
    )
    history: Lifetime | None = Field(
        default=None,
        description="How long to keep the records in a compressed archive for queries, trends and reports, such as "
        "`730d` or `forever`. The stage `archive-TOPIC` writes it, or `archive` for `readings`. Default: no archive.",
    )
    durability: Annotated[Literal["group", "each", "none"], one_of] = Field(
        default="group",
        description="When a write is acknowledged: after an fsync shared with other writes, after its own fsync, or "
        "without an fsync.",
    )
    compact: Boolean = Field(
        default=False,
        description="Enable log compaction, which keeps only the newest record for each key, regardless of age.",
    )
    record: Annotated[
        RecordSchema | None, BeforeValidator(scalar_as("file"), json_schema_input_type=str | RecordSchema)
    ] = Field(
        default=None, alias="schema", description="Schema of the record values. A path is shorthand for `{file: …}`."
    )
    settings: dict[str, Constant] = Field(
        default={},
        description="Additional topic settings by their Kafka names, such as `{max.message.bytes: 5000000}`.",
    )
    accepts: Annotated[list[Integer], number_or_many] = Field(
        default=[],
        description="Major schema versions that consumers accept. Other records go to the dead-letter topic. Default: "
        "all.",
    )
    attempts: Integer = Field(
        default=5,
        ge=1,
        le=1000,
        description="Number of attempts to process a record before it goes to the dead-letter topic.",
    )
    backoff: Duration = Field(
        default=1.0, description="Delay before the second attempt. It doubles with each further attempt."
    )
    device_labels: LabelNames = Field(
        default=[],
        description="The fields of its records that are labels of their devices, such as `[line, site]`. The further "
        "columns of a device list are always labels.",
    )
    per_node: Boolean = Field(
        default=False,
        description="Whether the same key from two edge nodes is two devices. An app whose nodes can send equal keys "
        "to the topic is refused until this is set to either value.",
    )
