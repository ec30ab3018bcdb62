"""The fixtures of an archived topic."""

from support.archived_pipeline import broker, plant  # noqa: F401
from support.history import history, history_broker  # noqa: F401
