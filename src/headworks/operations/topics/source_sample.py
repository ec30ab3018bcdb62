"""Reads the latest records of a source that is not a topic, for `hw stage try` and `hw init --from`."""

import threading
from contextlib import closing
from pkgutil import resolve_name
from typing import cast

from headworks.connector_api.registry import SOURCES, shown_address
from headworks.errors import Refused
from headworks.model.stage.specs import StageSpec
from headworks.stage.assemble import routes_of, source_of
from headworks.stage.interface import Preview, Previewable


def sample_source(home: str, name: str, stage: StageSpec, limit: int) -> Preview:
    """Moves no position, and needs no running platform. Call it within `stage_process`."""
    if stage.is_idle:
        hint = "run the command on a node that has rows"
        raise Refused(f"cannot preview {name}: its list has no rows for this node", hint=hint)
    route = routes_of(stage, 1, threading.Event())[0]._replace(stage_name=name, home=home)
    with closing(source_of(route)) as source:
        if preview := SOURCES[route.source.kind].for_address(route.source).preview:
            source.open()
            return cast(Preview, resolve_name(preview)(source, limit))
        if isinstance(source, Previewable):
            source.open()
            return Preview(source.newest(limit))
    raise Refused(f"cannot preview {shown_address(stage.source)}: this kind of source does not support it")
