"""The exit codes that scripts can rely on. docs/reference/exit-codes.md is checked against this table.

Each class in `headworks.errors` has its own code; commands choose the others.
"""

from enum import IntEnum


class Exit(IntEnum):
    """An exit code. `meaning` must match the text in the reference."""

    meaning: str

    def __new__(cls, code: int, meaning: str) -> Exit:
        member = int.__new__(cls, code)
        member._value_ = code
        member.meaning = meaning
        return member

    OK = 0, "success, or all units are in their desired state (including units stopped on purpose)"
    FAILED = 1, "the requested operation failed"
    USAGE = 2, "usage error or invalid configuration; nothing was changed"
    UNMET = 3, "the actual state differs from the desired state"
    NOT_FOUND = 4, "the requested object was not found"
    NO_PLACE = 5, "an instance cannot be placed on any node"
    ROLLED_BACK = 6, "an app deployment or a Headworks update failed and was rolled back"
    CONFLICT = 7, "conflict with a concurrent change; the plan is out of date"
    DENIED = 8, "not authorised"
    CHANGES = 10, "`hw plan --detailed-exitcode`: there are changes to apply"
    UNREACHABLE = 69, "the platform is unreachable; any output read from its files is marked as stale"
    TIMEOUT = 124, "the operation timed out"
    INTERRUPTED = 130, "interrupted by Ctrl-C"
    TERMINATED = 143, "terminated by SIGTERM"


class OutputClosed(BaseException):
    """The reader closed stdout, as in `hw logs | head`. Errors during unwinding must not mask it."""
