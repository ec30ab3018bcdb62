"""Keeps previously applied versions of platform.yaml for `hw rollback`.

They are stored as releases of the app `main`. The record of the current configuration has no units, because the state
holds them; they are added when it is replaced. The programs next to the file are not kept.

Called by `apply_config.py`; `system/api/deployment/file_rollback.py` reads the records.
"""

import msgspec

from headworks.core.draft import Draft, put_release
from headworks.core.releases.deployed_apps import releases_of
from headworks.model.events import ConfigApplied
from headworks.model.keys import release_key
from headworks.model.releases.releases import OF_FILES, Release
from headworks.model.specs import PlatformSpec
from headworks.model.state import Now, State

KEPT_MAX = 10  # configurations
UNITS_MAX = 5000  # larger configurations are recorded without their settings


def applied_before(state: State) -> list[Release]:
    """The records of all retained configurations; the last is the current one."""
    return releases_of(state, OF_FILES)


def rolled_back(state: State) -> dict[str, Release]:
    """Configurations that an operator has rolled back and not applied since, by digest."""
    return {release.digest: release for release in applied_before(state) if release.outcome == "rolled back"}


def record_applied(draft: Draft, old: PlatformSpec | None, event: ConfigApplied, now: Now) -> None:
    """Archive the previous configuration and record its replacement."""
    new = event.spec
    if not new.digest or (old is not None and old.digest == new.digest):
        return
    history = applied_before(draft)
    if old is not None and old.digest:
        last = history[-1] if history and history[-1].digest == old.digest else _record(old, history)
        kept = old if len(old.units) <= UNITS_MAX else last.spec
        outcome, reason = ("rolled back", f"by {event.by}") if event.rolls_back else ("released", "")
        last = msgspec.structs.replace(last, spec=kept, outcome=outcome, reason=reason, ended_at=now.wall)
        put_release(draft, last)
        history = [*(release for release in history if release.number != last.number), last]
    for earlier in history:
        if earlier.digest == new.digest and earlier.outcome == "rolled back":
            put_release(draft, msgspec.structs.replace(earlier, outcome="released", reason=""))
    put_release(draft, msgspec.structs.replace(_record(new, history), by=event.by, at=now.wall))
    for expired in history[: -(KEPT_MAX - 1)]:
        del draft.releases[expired.id]
        draft.writes.add(release_key(expired.id))


def _record(spec: PlatformSpec, history: list[Release]) -> Release:
    """The next record, without units."""
    number = max((release.number for release in history), default=0) + 1
    return Release(OF_FILES, spec.digest[:8], spec.digest, PlatformSpec(spec.name, {}), number, source=spec.root)
