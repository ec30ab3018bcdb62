"""Propagation of store errors through the API to a command."""

import pytest

from headworks.errors import Error, from_dict
from headworks.store import errors

KINDS = [kind for kind in vars(errors).values() if isinstance(kind, type) and issubclass(kind, Error)]


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.__name__)
def test_store_errors_keep_their_base_class_over_the_api(kind: type[Error]) -> None:
    """A full disk must stay retryable for API clients."""
    received = from_dict(kind("cannot do that", hint="try that", fact=1).to_dict())
    assert (received.exit_code, received.code, received.hint) == (kind.exit_code, kind.code, "try that")
    assert received.detail == {"fact": 1} and isinstance(received, kind.__mro__[1])
