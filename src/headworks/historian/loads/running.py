"""Runs a load or correction of a topic's history on this node. Implemented in `history/changes/`."""

import math
import shlex
import time
from collections.abc import Callable
from datetime import UTC, datetime

import msgspec

from headworks.client import Answer, Client
from headworks.client.changes import author_of
from headworks.connector_api.registry import TARGETS, connectors_of
from headworks.errors import Denied, Refused
from headworks.historian.loads.overview import correction_json
from headworks.history.archives import ParquetArchive, required_archive
from headworks.history.changes.editor import ChangeOrder, HistoryEditor
from headworks.history.changes.edits import Edit
from headworks.history.files.journal import Correction, Journal
from headworks.history.files.row_groups import ANY_TIME
from headworks.history.snapshot import ArchiveSnapshot
from headworks.model.specs import PlatformSpec
from headworks.model.stage.graph import reachable
from headworks.model.stage.specs import without_topic_options
from headworks.names import short
from headworks.native.accounts import effective_uid, owner_uid
from headworks.operations.applied_spec import applied_spec
from headworks.operations.listener import ThrottledProgress
from headworks.operations.topics.connection import connected

TEXT_CHARS_MAX = 1000  # of a note or description


def change_history(
    client: Client, topic: str, edit_for: Callable[[Journal], Edit], order: ChangeOrder, progress: ThrottledProgress
) -> Answer:
    """Returns `hw.history-change/1`."""
    if len(order.note) > TEXT_CHARS_MAX:
        raise Refused(f"cannot use the note: it is longer than {TEXT_CHARS_MAX:,} characters")
    platform = applied_spec(client)
    archive = required_archive(client.home, platform, topic)
    _check_changeable(client, archive, topic)
    order = order._replace(
        by=author_of(client.home)["by"],
        note=_storable(order.note),
        description=_storable(order.description),
        zone=platform.zone,
    )
    with connected(client) as (cluster, _):

        def open_snapshot() -> ArchiveSnapshot:
            with archive.history(ANY_TIME, cluster, topic) as snapshot:
                return snapshot

        editor = HistoryEditor(open_snapshot, cluster, topic, str(client.home), progress)
        outcome = editor.change(edit_for(editor.journal), order)
    return {
        "schema": "hw.history-change/1",
        "topic": topic,
        "done": order.is_confirmed,
        "has_effect": outcome.has_effect,
        **correction_json(outcome.correction),
        "skipped": outcome.skipped,
        "rewritten_files": outcome.files,
        "columns": msgspec.to_builtins(outcome.columns),
        "removed_keys": outcome.removed_keys,
        "added_keys": outcome.added_keys,
        "recompute": recompute_commands(platform, topic, archive.name, outcome.correction),
        "warnings": list(filter(None, [archive.warning, *outcome.warnings])),
    }


def _storable(text: str) -> str:
    return text[:TEXT_CHARS_MAX].encode(errors="replace").decode()


def _check_changeable(client: Client, archive: ParquetArchive, topic: str) -> None:
    failure = f"cannot change the history of {topic}"
    if not archive.is_local:
        hint = "loads and corrections need an archive in a directory, such as that of a topic's `history`"
        raise Refused(f"{failure}: {archive.name} writes to S3, where files cannot be replaced atomically", hint=hint)
    if owner_uid(client.home.stat()) != effective_uid():  # the stage could not expire our files
        raise Denied(f"{failure}: the platform belongs to another user", hint="run the command as that user")


def recompute_commands(platform: PlatformSpec, topic: str, archive: str, correction: Correction) -> list[str]:
    """For each stage that derives tables or archives from the topic. State can carry a change past its end."""
    if not (correction.removed or correction.added):
        return []
    specs = {short(name): unit.stage for name, unit in platform.units.items() if unit.stage}
    start = datetime.fromtimestamp(math.floor(min(max(correction.start_ms / 1000, 0), time.time())), UTC)

    def has_table(name: str) -> bool:
        kinds = (address.kind for _, address, _ in connectors_of(specs[name]))
        return any(kind in TARGETS and TARGETS[kind].recompute for kind in kinds)

    return [
        f"hw stage recompute {shlex.quote(name)} --from {start:%Y-%m-%dT%H:%M:%SZ}"
        for name, spec in sorted(specs.items())
        if without_topic_options(spec.source) == topic
        and name != archive
        and any(map(has_table, reachable(specs, [name])))
    ]
