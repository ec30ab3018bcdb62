"""Every kind of request that the broker accepts, collected from where they are declared. Pure.

What is declared is advertised, except for our own requests. `broker/broker.py` is not importable while a kind has no
method that answers it.
"""

from __future__ import annotations

from types import ModuleType

from headworks.streams.protocol import (
    administration,
    api,
    configs,
    fetch,
    groups,
    inspection,
    login,
    produce,
    records,
    topics,
    transactions,
)
from headworks.streams.protocol.api import Api


def _declared(*modules: ModuleType) -> list[type[Api]]:
    return [
        value
        for module in modules
        for value in vars(module).values()
        if isinstance(value, type) and issubclass(value, Api) and value is not Api
    ]


OWN: set[type[Api]] = {transactions.OnePhaseCommit}  # other clients are not told of keys that Kafka does not have

# In the order in which they are advertised: by key, then those of tools.
APIS: dict[int, type[Api]] = {
    kind.key: kind
    for kind in (
        *sorted(
            _declared(api, configs, fetch, groups, login, produce, records, topics, transactions),
            key=lambda kind: kind.key,
        ),
        *_declared(inspection, administration),
    )
    if kind not in OWN
}
ACCEPTED = APIS | {kind.key: kind for kind in OWN}
