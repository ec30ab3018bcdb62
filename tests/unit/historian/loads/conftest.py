"""The fixtures of an archived topic."""

from support.history import history, history_broker  # noqa: F401
