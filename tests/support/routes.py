"""Creates sources and targets from their addresses, as a stage does."""

import threading
from typing import Any

from headworks.model.stage.specs import StageSpec
from headworks.stage.assemble import routes_of, source_of, target_of
from headworks.stage.route import Route


def route(source: str = "raw", target: str = "out", group: str = "main.one", **fields: Any) -> Route:
    """A route whose positions are stored under `group`. `fields` override those of the route."""
    (default,) = routes_of(StageSpec(source, (target,)), 1, threading.Event())
    return default._replace(source_group=group, target_group=group, **fields)


def source_at(address: str, **fields: Any) -> Any:
    return source_of(route(source=address, **fields))


def target_at(address: str, group: str = "main.one", **fields: Any) -> Any:
    return target_of(route(target=address, group=group, **fields))
