"""The user on whose behalf the console or the SSH forced command sends a request."""

from msgspec import Struct
from starlette.requests import HTTPConnection

SCOPE_KEY = "headworks.caller"


class Caller(Struct, frozen=True):
    """An authenticated user. `credential` is empty if a reverse proxy or a shell account vouches for the user."""

    name: str
    role: str
    app: str = ""
    in_console: bool = False
    credential: str = ""
    until_at: float = 0.0

    @property
    def label(self) -> str:
        """The name in the history."""
        return f"{self.name} (console)" if self.in_console else self.name

    @property
    def sees_secrets(self) -> bool:
        """Secrets reach only administrators, and never a browser."""
        return self.role == "admin" and not self.in_console


def grant_of(http: HTTPConnection) -> Caller | None:
    """The caller, or None for the platform's own user, units and other nodes."""
    return http.scope.get(SCOPE_KEY)
