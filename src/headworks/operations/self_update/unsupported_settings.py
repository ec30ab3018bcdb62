"""Warns before a rollback about the stored settings that the older version lacks.

Unlike `rehearsal.rejected_settings`, which checks the platform's files, this covers deployed apps and their retained
releases. The warnings are derived from the declarations of `model/compatibility.py`.
"""

from contextlib import closing
from pathlib import Path

from headworks.config.required_format import settings_in_use
from headworks.errors import Error
from headworks.home import Layout
from headworks.model.codec import decode_state
from headworks.model.compatibility import version_key
from headworks.model.home_format import stored_specs
from headworks.model.keys import OUTBOX, RESERVED_PREFIXES
from headworks.model.state import State
from headworks.store.sqlite.backup import SqliteSnapshot
from headworks.system.loop.large_entries import CHUNK_BYTES, Chunks
lazy from headworks.config.schema.field_lookup import keys_by_spec_field

OWNERS_SHOWN_MAX = 5


def rollback_warnings(home: Path, version: str) -> list[str]:
    """Return a warning for the settings that prevent a rollback to `version`, and one for those that it ignores."""
    state = _stored_state(home)
    keys = keys_by_spec_field()
    keys |= {f"{struct}.edition": "version" for struct in ("PlatformSpec", "StageSpec", "TopicSchema")}
    blocking: dict[str, set[str]] = {}
    ignored: dict[str, set[str]] = {}
    for owner, setting in settings_in_use(stored_specs(state)):
        if version_key(setting.version) <= version_key(version):
            continue
        if not setting.ignorable:
            field = setting.name.rpartition(".")[2]
            blocking.setdefault(keys.get(setting.name, field), set()).add(owner)
        elif setting.name in keys:  # the others are internal, and users cannot act on them
            ignored.setdefault(keys[setting.name], set()).add(owner)
    sections = {
        f"Headworks {version} cannot open the home with these settings, even in a retained release:": blocking,
        f"Headworks {version} ignores these settings:": ignored,
    }
    return [_warning(heading, settings) for heading, settings in sections.items() if settings]


def _warning(heading: str, owners_by_setting: dict[str, set[str]]) -> str:
    lines = [heading]
    for setting, owners in sorted(owners_by_setting.items()):
        shown = ", ".join(sorted(owners)[:OWNERS_SHOWN_MAX])
        if len(owners) > OWNERS_SHOWN_MAX:
            shown += f" and {len(owners) - OWNERS_SHOWN_MAX} more"
        lines.append(f"{setting} ({shown})")
    return "\n  ".join(lines)


def _stored_state(home: Path) -> State:
    """Read the state without the system process. An unreadable store is left for the test start to report."""
    try:
        with closing(SqliteSnapshot(home / Layout.STORE_FILE)) as snapshot:
            snapshot.take()
            entries = [entry for prefix in RESERVED_PREFIXES for entry in snapshot.entries(prefix)]
        joined = Chunks(CHUNK_BYTES).read(entries)
        return decode_state((key, value) for key, value in joined if not key.startswith(f"{OUTBOX}/"))
    except Error, LookupError, ValueError:
        return State()
