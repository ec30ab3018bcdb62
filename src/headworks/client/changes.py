"""Records the changes that a command makes without the API, in the home or in the broker."""

import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from headworks.client.calls import Acting, exchange
from headworks.client.change_origin import origin
from headworks.errors import Error
from headworks.home import Layout
from headworks.host.pending_changes import PendingChange
from headworks.names import instance_of
from headworks.native.accounts import account_of, real_uid
lazy from headworks.client.grant import identify

COLLECT_TIMEOUT_S = 0.5


class DirectChange:
    """One entry of the change history. `fields` are those of `model.changes.ChangeRecord`."""

    def __init__(self, home: Path, action: str, subjects: Sequence[str] = (), **fields: Any) -> None:
        self._home, self._pending = home.absolute(), PendingChange(home)
        self._record = {"id": self._pending.id, "at": time.time(), "action": action, "subjects": list(subjects)}
        self._record |= {"outcome": "interrupted", **({} if "by" in fields else author_of(home)), **fields}

    def begin(self) -> None:
        """Ensure that the change is recorded even if this process is killed."""
        self._pending.begin(self._record)

    def finish(self, outcome: str, error: str = "") -> None:
        """Record the outcome. A failure to do so is only a warning, since the change has already been made."""
        try:
            self._pending.finish({**self._record, "outcome": outcome, "error": error})
        except FileNotFoundError, PermissionError:  # it has never run, or this user is only a Kafka client
            return
        except OSError as failure:
            if outcome in ("done", "started"):
                with suppress(OSError):
                    print(
                        f"warning: cannot add this change to the history: {failure.strerror or failure}",
                        file=sys.stderr,
                    )
            return
        with suppress(Error):  # reading the changes collects the pending ones; otherwise the next start does
            socket = str(self._home / Layout.SYSTEM_SOCKET)
            exchange(socket, "GET", "/v1/events?changes=1&limit=0", timeout_s=COLLECT_TIMEOUT_S)


def record_change(
    home: Path, action: str, subjects: Sequence[str] = (), *, outcome: str = "done", error: str = "", **fields: Any
) -> None:
    """Record a change that has ended."""
    DirectChange(home, action, subjects, **fields).finish(outcome, error)


def author_of(home: Path) -> dict[str, str]:
    """Who runs this command: `by`, and the `app` or `account` if there is one."""
    if Acting.process.startswith("shell."):
        return {"by": bytes.fromhex(Acting.process.rpartition(".")[2]).decode()}
    if Acting.process:
        try:
            grant = identify(home, Acting.process)
        except Error:
            return {"by": "a revoked grant"}
        return {"by": grant.name, "app": grant.app}
    try:
        account = account_of(real_uid()).pw_name
    except KeyError:
        account = f"uid {real_uid()}"
    reported = origin()
    name = f"unit {instance_of(reported['run'])}" if "run" in reported else reported.get("user", account)
    return {"by": name, "account": account if name != account else ""}
