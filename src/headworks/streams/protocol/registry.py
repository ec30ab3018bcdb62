"""All APIs that the broker accepts, collected from the modules that declare them. Pure.

All are advertised, except for Headworks extensions. Importing `broker/broker.py` fails if an API has no handler.
"""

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


PRIVATE_APIS: set[type[Api]] = {transactions.OnePhaseCommit, transactions.SharedCommit}  # not advertised

# In advertised order: by key, followed by the inspection and administration APIs.
APIS: dict[int, type[Api]] = {
    kind.key: kind
    for kind in (
        *sorted(
            _declared(api, configs, fetch, groups, login, produce, records, topics, transactions),
            key=lambda kind: kind.key,
        ),
        *_declared(inspection, administration),
    )
    if kind not in PRIVATE_APIS
}
ACCEPTED = APIS | {kind.key: kind for kind in PRIVATE_APIS}
