"""Adds past readings to a history."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

import pyarrow as pa

from headworks.history.changes.reconciling import Reconciler
from headworks.history.changes.workspace import SQL_TIME, Workspace
from headworks.history.files.journal import Action


class Load:
    """`read` gets the history's schema, and returns tables with `key`, `time` and any fields. It adds to `warnings`."""

    action: Action = "load"
    changes_types = False

    def __init__(
        self, read: Callable[[pa.Schema], Iterable[pa.Table]], warnings: Sequence[str] = (), *, replace: bool = False
    ) -> None:
        self._read, self._warnings, self._replace = read, warnings, replace
        self.period = SQL_TIME

    def compute(self, workspace: Workspace) -> None:
        """See `Edit`."""
        reconciler = Reconciler(workspace, replace=self._replace)
        reconciler.receive(self._read(workspace.columns.before))
        reconciler.finish()
        workspace.warnings += self._warnings
        self.period = reconciler.period
