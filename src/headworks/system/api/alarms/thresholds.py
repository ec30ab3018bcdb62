"""The fields and thresholds of alert rules, which the console draws in its trends."""

from collections.abc import Mapping
from functools import lru_cache

from headworks.model.alarms.thresholds import LimitField, RuleThresholds, fields_in, thresholds_in
from headworks.model.cluster.merged_response import MergedResponse
from headworks.records.sql.predicates import Predicate, bare_field
from headworks.system.alarms.rule_conditions import is_evaluating
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint


class Thresholds(MergedResponse, frozen=True):
    """Response of GET /v1/thresholds. `own_topics` is true if the node stores its topics itself."""

    rules: list[RuleThresholds]
    own_topics: bool = True
    schema: str = "hw.thresholds/1"

    @classmethod
    def joined(cls, answers: Mapping[str, Thresholds], here: str, query: Mapping[str, str]) -> Thresholds:
        """If two nodes both store topics, equal names refer to different data, so the other's rules are omitted."""
        own_topics = here in answers and answers[here].own_topics
        relevant = [
            response for node, response in answers.items() if node == here or not (own_topics and response.own_topics)
        ]
        return cls([rule for response in relevant for rule in response.rules], own_topics)


@lru_cache(maxsize=1024)
def _limit_fields(condition: str) -> list[LimitField]:
    pairs = ((bare_field(item.reading), bare_field(item.limit)) for item in Predicate(condition).comparisons)
    return [LimitField(field, limit) for field, limit in pairs if field and limit]


@endpoint("GET", "/v1/thresholds", role="viewer", anywhere=True)
async def thresholds(context: ApiContext, http: Http) -> Thresholds:
    """List the fields and thresholds of the alert rules."""
    return Thresholds(rule_thresholds(context), has_own_topics(context))


def has_own_topics(context: ApiContext) -> bool:
    """Whether this node stores its topics itself."""
    return not (context.broker.is_remote or context.broker.external)


def rule_thresholds(context: ApiContext) -> list[RuleThresholds]:
    """The alert rules of this node."""
    spec, targets = context.controller.state.spec, context.unit_data.stage_targets()
    return [
        RuleThresholds(
            name,
            unit.stage.source,
            rule.key,
            rule.by,
            fields_in(rule.when),
            thresholds_in(rule.when),
            is_evaluating(targets, name),
            _limit_fields(rule.when),
            rule.labels,
        )
        for name, unit in (spec.units.items() if spec is not None else ())
        if unit.stage is not None and (rule := unit.stage.rule) is not None and rule.notifies
    ]
