"""Errors, classified by what the caller should do next.

A driver's exceptions are translated into these by the module that wraps the driver. An error is raised or logged, never
both. Programming errors are assertions instead.

The message has the form "cannot …", the hint suggests a remedy, and the detail holds machine-readable facts. `to_dict`
serializes an error for the API (`{"code", "message", "hint", "detail"}`), and `from_dict` restores its class.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, ClassVar


class Error(Exception):
    """The base class of all Headworks errors. `code` is a stable identifier that programs may compare."""

    code: str = "error"
    exit_code: ClassVar[int] = 1
    http_status: ClassVar[int] = 500

    def __init__(self, message: str, *, hint: str = "", code: str | None = None, **detail: Any) -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint
        self.detail: dict[str, Any] = detail
        if code is not None:
            self.code = code

    def __str__(self) -> str:
        return f"{self.message} ({self.hint})" if self.hint else self.message

    def to_dict(self) -> dict[str, Any]:
        """Serialize for the API. A subclass from another module is sent as its base class here, with its own code."""
        return {
            "kind": next(
                error_class.__name__ for error_class in type(self).__mro__ if error_class.__module__ == __name__
            ),
            "code": self.code,
            "message": self.message,
            "hint": self.hint,
            "detail": self.detail,
        }


class Refused(Error):
    """The request is invalid: do not retry it unchanged."""

    code = "refused"
    exit_code = 2
    http_status = 400


class NotFound(Error):
    """The requested object does not exist."""

    code = "not_found"
    exit_code = 4
    http_status = 404


class Denied(Error):
    """The caller lacks permission."""

    code = "denied"
    exit_code = 8
    http_status = 403


class Conflict(Error):
    """A concurrent change intervened: read the state again before retrying."""

    code = "conflict"
    exit_code = 7
    http_status = 409


class Unavailable(Error):
    """A temporary failure: retry after `retry_after_s` seconds."""

    code = "unavailable"
    exit_code = 69
    http_status = 503

    def __init__(self, message: str, *, hint: str = "", retry_after_s: float = 1.0, **detail: Any) -> None:
        super().__init__(message, hint=hint, **detail)
        self.retry_after_s = retry_after_s


class Corrupt(Error):
    """Stored data is corrupt: stop and alert an operator."""

    code = "corrupt"


NODE_UNAVAILABLE = "node_away"  # the code of `Unavailable` when another node does not respond

_ERROR_CLASSES: dict[str, type[Error]] = {
    kind.__name__: kind for kind in (Error, Refused, NotFound, Denied, Conflict, Unavailable, Corrupt)
}


def from_dict(body: Mapping[str, Any]) -> Error:
    """The inverse of `to_dict`. An unknown kind becomes a plain `Error`."""
    error_class = _ERROR_CLASSES.get(str(body.get("kind")), Error)
    error = error_class(
        str(body.get("message", "unknown error")),
        hint=str(body.get("hint", "")),
        code=str(body.get("code", error_class.code)),
    )
    detail = body.get("detail")
    error.detail = dict(detail) if isinstance(detail, Mapping) else {}
    return error
