"""The user's consent to a change that deletes stored data. The platform refuses such a change without it."""

from collections.abc import Callable

from headworks.errors import Refused
from headworks.model.changes import DELETES_DATA


class Consent:
    """`ask` shows a refusal to the user, and returns whether to go ahead. Without it, nobody can be asked."""

    def __init__(self, *, is_given: bool = False, ask: Callable[[Refused], bool] | None = None) -> None:
        self.is_given, self._ask = is_given, ask

    def require(self, refusal: Refused) -> None:
        """Raise the refusal unless the user consents."""
        self.is_given = self.is_given or (self._ask is not None and self._ask(refusal))
        if not self.is_given:
            raise refusal

    def send[Response](self, request: Callable[[bool], Response]) -> Response:
        """Make a request, whose argument allows deletions. It is repeated if the user consents after a refusal."""
        try:
            return request(self.is_given)
        except Refused as refusal:
            if refusal.code != DELETES_DATA:
                raise
            self.require(refusal)
        return request(True)
