"""The coverage and the changes of a topic's history, for `hw topic history`."""

from headworks.client import Answer, Client
from headworks.history.archives import required_archive
from headworks.history.coverage import Gap
from headworks.history.files.journal import Correction
from headworks.history.files.row_groups import ANY_TIME
from headworks.operations.applied_spec import applied_spec
from headworks.operations.topics.connection import connected


def history_overview(client: Client, topic: str) -> Answer:
    """Returns `hw.topic-history/1`."""
    archive = required_archive(client.home, applied_spec(client), topic)
    with connected(client) as (cluster, _), archive.history(ANY_TIME, cluster, topic) as snapshot:
        for _ in snapshot.fill_index():
            pass
        summaries = [snapshot.index.summary(file) for file in snapshot.files if snapshot.has_origin(file)]
        unarchived = snapshot.topic_ranges(cluster, topic)[-1][0]
        coverage, gaps = snapshot.coverage(), snapshot.gaps(ANY_TIME)
    filled = [summary for summary in summaries if summary.rows]
    return {
        "schema": "hw.topic-history/1",
        "topic": topic,
        "archive": archive.name,
        "files": len(summaries),
        "bytes": sum(summary.size_bytes for summary in summaries),
        "rows": sum(summary.rows for summary in summaries),
        "oldest_at": min((summary.oldest_ms / 1000 for summary in filled), default=None),
        "newest_at": max((summary.newest_ms / 1000 for summary in filled), default=None),
        "unarchived_offsets": sum(map(len, unarchived.values())),
        "expired_before": _seconds(coverage.expired_before_ms),
        "topic_complete_from": _seconds(coverage.topic_complete_from_ms),
        "gaps": list(map(_gap_json, gaps)),
        "changes": list(map(correction_json, snapshot.journal.corrections)),
    }


def _seconds(time_ms: int | None) -> float | None:
    return None if time_ms is None else time_ms / 1000


def _gap_json(gap: Gap) -> Answer:
    return {
        "from": gap.start_ms / 1000 if gap.start_ms > 0 else None,
        "until": gap.end_ms / 1000,
        "cause": gap.cause,
        "records": gap.records,
        "reason": gap.reason,
    }


def correction_json(correction: Correction) -> Answer:
    """`oldest_at` and `newest_at` are the times of its rows."""
    has_rows = correction.removed or correction.added
    return {
        "number": correction.number or None,
        "at": correction.at,
        "by": correction.by,
        "note": correction.note,
        "action": correction.action,
        "description": correction.description,
        "oldest_at": correction.start_ms / 1000 if has_rows else None,
        "newest_at": (correction.end_ms - 1) / 1000 if has_rows else None,
        "removed": correction.removed,
        "added": correction.added,
        "filled_gaps": len(correction.filled),
        "undone_by": correction.undone_by or None,
    }
