"""Changes that people make: the settings of a plan, and the entries of the change history."""

from collections.abc import Sequence
from typing import Literal

from msgspec import Struct
from msgspec.structs import replace

from headworks.errors import Refused
from headworks.model.signals.writes import DeviceWrite

Risk = Literal["data", "protection"]
# accepted: carried out in the background. started: `hw` does not see the result. interrupted: the result is unknown.
Outcome = Literal["done", "accepted", "started", "refused", "failed", "interrupted"]
SUCCESSES = ("done", "accepted", "started")
DELETES_DATA = "deletes_data"  # the error code of a change that needs confirmation


class SettingChange(Struct, frozen=True):
    """One changed setting of a unit, topic or volume (`subject`), or of the platform.

    The values are redacted, so they may be equal; null means unset. `risk` marks a change that endangers data or
    removes protection, and `warning` explains it. A `warning` without a risk concerns results that change.
    `from_recipe` marks the details of a new unit with `use:`.
    """

    key: str
    old: str | None
    new: str | None
    subject: str = ""
    risk: Risk | None = None
    warning: str = ""
    from_recipe: bool = False

    @property
    def is_release_content(self) -> bool:
        """Whether this is `apps.APP.SECTION.UNIT.files`, the digest that almost every release changes."""
        return self.key.startswith("apps.") and self.key.split(".")[4:] == ["files"]

    @classmethod
    def missing_plan(cls, reason: str) -> SettingChange:
        """The only entry of a plan that could not be computed."""
        return cls("plan", None, f"unavailable ({reason})")

    @property
    def is_missing_plan(self) -> bool:
        """Whether this is the result of `missing_plan`."""
        return self.key == "plan"

    def deleting(self, amount: str) -> SettingChange:
        """Add the amount of stored data that the change deletes to its warning."""
        return replace(self, warning=f"{self.warning}: {amount}")

    def __str__(self) -> str:
        if self.is_missing_plan:
            return f"plan: {self.new}"
        suffix = " (changed)" if self.old == self.new else ""
        return f"{self.key}: {self.old or '(none)'} → {self.new or '(none)'}{suffix}"


def unconfirmed(deletions: Sequence[SettingChange], remedy: str = "confirm with --yes") -> Refused:
    """The error for a change that deletes stored data without confirmation."""
    lines = [f"{setting} ({setting.warning})" for setting in deletions]
    message = "\n  ".join(["cannot make this change without confirmation: it deletes stored data", *lines])
    return Refused(message, hint=f"nothing was changed; {remedy}", code=DELETES_DATA, deletions=lines)


class GitRevision(Struct, frozen=True):
    """The commit that a change came from. `files` were uncommitted; `changed_files` differ from the last upload."""

    commit: str = ""
    dirty: bool = False
    files: list[str] = []
    changed_files: list[str] = []


class Origin(Struct, frozen=True):
    """The details that a client reports: the person behind a shared account, or the run of a unit that calls `hw`."""

    user: str = ""
    run: str = ""
    git: GitRevision | None = None


class ChangeRecord(Struct, omit_defaults=True):
    """An entry of the change history, filled in while the change is made.

    `account` is the authenticated caller if `by` is only reported by the client. `omitted` counts the settings that did
    not fit into `plan`. `key` is the request's `Idempotency-Key`. `write` is set for a write to a device.
    """

    id: str
    at: float
    by: str
    action: str
    outcome: Outcome
    subjects: list[str] = []
    details: str = ""
    error: str = ""
    account: str = ""
    app: str = ""
    request: str = ""
    git: GitRevision | None = None
    plan: list[SettingChange] = []
    omitted: int = 0
    key: str = ""
    write: DeviceWrite | None = None
