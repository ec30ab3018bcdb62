"""Decides whether a rule can continue from its stored state, which is valid only for the same subjects."""

from headworks.connector_api.claims import digest
from headworks.model.alarms.rules import RuleSpec
from headworks.records.sql.divisions import divides
from headworks.stage.transforms.state_store import StateStore
lazy from headworks.migrations.queries import former_spellings


def subject_settings(spec: RuleSpec, topic: str, by: str) -> tuple[str, ...]:
    """The settings that determine the subjects of a rule, with this expression as its `by`."""
    return topic, spec.key, by, spec.where, str(bool(spec.when)), *sorted(spec.labels)


def store_for(spec: RuleSpec, topic: str) -> StateStore:
    """An empty store, which accepts the checkpoints of the same subjects.

    Up to 0.6.0, a `/` in `by` may have truncated. So such state is valid only where a migration has written `//`.
    """

    def kind(by: str, *marks: str) -> str:
        return f"rule {digest(*subject_settings(spec, topic, by), *marks)}"

    spellings = set(former_spellings(spec.by)) - {spec.by} if "//" in spec.by else set()
    marks = ["keeps remainders"] if divides(spec.by) else []
    return StateStore(kind(spec.by, *marks), [kind(spelling) for spelling in spellings])
