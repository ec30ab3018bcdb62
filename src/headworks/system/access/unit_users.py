"""Publishes the users of units, whom the platform's listeners admit (`foundation/local_users.py`)."""

from contextlib import suppress
from pathlib import Path

from headworks.foundation import files
from headworks.home import Layout
from headworks.model.specs import PlatformSpec
from headworks.model.state import State


def unit_users(platform: PlatformSpec) -> list[str]:
    """The `user:` of each unit that uses topics. Provisioned services do not, and often share `nobody` with others."""
    return sorted({unit.user for unit in platform.units.values() if unit.user and unit.uses_topics})


class UnitUsersFile:
    """Writes during the commit, so that the runs that it starts are admitted at once."""

    def __init__(self, home: Path) -> None:
        self._path = home / Layout.UNIT_USERS
        self._published: PlatformSpec | None = None

    def on_commit(self, state: State, _keys: set[str]) -> None:
        """A failed write is repeated at the next commit."""
        if state.spec is None or state.spec is self._published:
            return
        users = unit_users(state.spec)
        with suppress(OSError):
            if users != files.lines_of(self._path):
                files.remove(self._path)  # even on a full disk, former users lose their access
                files.replace(self._path, "".join(f"{user}\n" for user in users).encode(), durable=False)
            if users:
                self._path.chmod(0o644)  # a listener may run as any of them
            self._published = state.spec
