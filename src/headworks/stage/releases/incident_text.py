"""Describes the spans of a rejected release, and the command that repairs them. Pure."""

from collections.abc import Sequence

from headworks.connector_api.registry import ARCHIVE_KINDS, SOURCES, TARGETS
from headworks.connector_api.table_targets import upsert_key
from headworks.model.releases.record_spans import ReleaseSpan, describe_positions, period_of, time_text
from headworks.model.report_limits import DETAIL_MAX
from headworks.stage.recompute.ranges import keeps_time
from headworks.stage.route import Route


def incident_text(
    route: Route, app: str, spans: Sequence[ReleaseSpan], *, is_redone: bool, is_replaced: bool = False
) -> str:
    """`spans` belong to one release, and have their `period_ms`. A long text is cut before the command."""
    (start_ms, end_ms), target = period_of(spans), route.target.shown
    records = describe_positions(spans) if SOURCES[route.source.kind].replayable else "its input"
    period = f"{time_text(start_ms)} to {time_text(end_ms + 999)}"
    outcome = "never passed its smoke tests, and was replaced" if is_replaced else "was rolled back"
    parts = [f"release {spans[0].name} {outcome} after processing {records} ({period})"]
    has_output = any(span.has_output for span in spans)
    if is_redone:
        parts.append("these records were processed again")
        if has_output:
            parts.append(f"{target} keeps any rows that only that release has written")
    else:
        parts.append(f"{target} has {'its' if has_output else 'no'} results for these records")
    if any(span.has_dead_letters for span in spans):
        parts.append("do not redrive its dead letters")
    remedy = _remedy(route, f"{app}/{route.stage_name}", spans[0].release, has_output=has_output, is_redone=is_redone)
    return "; ".join(filter(None, ("; ".join(parts)[: DETAIL_MAX - len(remedy) - 2], remedy)))


def _remedy(route: Route, stage: str, release: int, *, has_output: bool, is_redone: bool) -> str:
    command = f"`hw stage repair {stage} --release {release} --yes`"
    has_history = route.source.in_kafka or bool(route.spec.raw)
    can_recompute = has_history and bool(TARGETS[route.target.kind].recompute)
    if is_redone:
        has_time = "time" in upsert_key(route.target.options.get("upsert", ""))
        return f"to remove them, run {command}" if has_output and can_recompute and has_time else ""
    if route.spec.is_capture:
        return f"to take a new snapshot, run `hw stage replay {stage} --yes`"
    if not (has_history or SOURCES[route.source.kind].replayable):
        return "the source cannot be read again"
    if route.target.kind in ARCHIVE_KINDS and not can_recompute:
        return "this archive cannot be recomputed"
    if not has_output or can_recompute:
        return f"to repair them, run {command}"
    if route.target.in_kafka:
        return f"to repair them, run {command}; the wrong results stay wherever a recompute cannot replace them"
    if TARGETS[route.target.kind].recompute and keeps_time(route.spec) and not route.spec.window_s:
        return f"to repair them, run {command}; unless a stream still has the records, it appends and wrong rows stay"
    return f"to append the correct ones, run {command}; the wrong results stay, also further down the chain"
