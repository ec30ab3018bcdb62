"""Moves the positions of a stopped stage: the program behind `hw stage replay`.

It runs with the stage's user, directory and environment, reads a `Replay` from stdin, and prints an `Outcome`.
"""

import os
import sys
import threading
from collections.abc import Mapping
from contextlib import closing
from typing import Any, Protocol, runtime_checkable

import msgspec
from msgspec.structs import replace

from headworks.errors import Conflict, Error, Refused
from headworks.model.stage.home import StageHome
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import StageSpec
from headworks.stage.assemble import routes_of, source_of, target_of
from headworks.stage.interface import Rewirable, Source, move_position
from headworks.stage.positions.claimed_target import ClaimedTarget
from headworks.stage.route import Route
from headworks.stage.windowing.window_grid import grid_of
from headworks.stage.windowing.window_replay import PARTIAL_HINT, Aligned, WindowReplay, closed_until, keeping_closed
from headworks.streams.client.group_offsets import offsets_at
from headworks.streams.client.topic_lookup import id_of

EARLIEST, LATEST, STORED = "earliest", "latest", "stored"


class Replay(msgspec.Struct, frozen=True):
    """`start`: as typed. `in_topic`: its time and offset, if the source is a topic."""

    spec: StageSpec
    home: StageHome
    start: str
    in_topic: tuple[int, int | None] | None
    is_dry_run: bool = True
    allows_partial_windows: bool = False


class Move(msgspec.Struct, frozen=True):
    """The position of one partition. `before` is None if no stored position applies."""

    target: str
    partition: int
    before: int | None = msgspec.field(name="from")
    after: int | None = msgspec.field(name="to")


class Outcome(msgspec.Struct, frozen=True):
    """The positions that were moved, and the error that prevented the others."""

    moves: list[Move]
    error: dict[str, Any] | None = None
    notices: list[str] = []


@runtime_checkable
class Seekable(Protocol):
    """Optional for a source that is not a topic."""

    def position_at(self, text: str) -> Position:
        """The position of a value that the user typed. Raises Refused."""


def replay(request: Replay) -> Outcome:
    """Move the position of each target."""
    spec = replace(request.spec, instances=1, start="newest" if request.start == LATEST else "oldest")
    moves = list[Move]()
    notices = list[str]()
    try:
        for route in routes_of(spec, 1, threading.Event()):
            outcome = _move(route, request)
            moves += outcome.moves
            notices += outcome.notices
    except Error as error:
        return Outcome(moves, error.to_dict())
    return Outcome(moves, notices=list(dict.fromkeys(notices)))


def _move(route: Route, request: Replay) -> Outcome:
    target = ClaimedTarget(route, target_of, lambda: request.home)
    with closing(source_of(route)) as source, closing(target):
        partitions = source.open()
        requested = _requested(route, source, request)
        target.on_question = "continue" if request.start == STORED else "fork"
        if request.is_dry_run:
            before = target.peek(source.name)
        else:
            if isinstance(source, Rewirable) and (former := source.former()) is not None:
                hint = "wait until the change to the chain of stages has completed"
                raise Conflict(f"cannot replay {source.name}: the stage still reads {former.name}", hint=hint)
            before = dict(target.open(source.name, partitions))
        after, notice = _aligned(route, request, requested, before)
        if after and not request.is_dry_run:
            move_position(target, source.name, after)
            source.keep(after)
    old, new = ({number: position.offset for number, position in side.items()} for side in (before, after or before))
    moves = [Move(route.target.shown, number, old.get(number), new.get(number)) for number in partitions]
    return Outcome(moves, notices=[notice] if notice else [])


def _aligned(route: Route, request: Replay, requested: dict[int, Position], stored: Mapping[int, Position]) -> Aligned:
    """The positions from which a stage with a `window` writes only complete windows."""
    spec = route.spec
    if not (spec.window_s and requested) or request.allows_partial_windows:
        return Aligned(requested)
    closed_ms = closed_until(stored)
    if request.start == LATEST:
        return keeping_closed(requested, closed_ms)
    if request.in_topic is None:
        if closed_ms and request.start != EARLIEST:
            message = f"cannot replay {route.source.name} from {request.start[:80]!r}: that may be within a window"
            raise Refused(message, hint=f"use `--from earliest`, or {PARTIAL_HINT}")
        return Aligned(requested)
    grid = grid_of(spec.window_s, os.environ)
    with route.client(route.source) as client:
        windows = WindowReplay(client, route.source.name, grid, late_ms=round(spec.late_s * 1000), closed_ms=closed_ms)
        return windows.align(requested)


def _requested(route: Route, source: Source, request: Replay) -> dict[int, Position]:
    if request.start == STORED:
        return {}
    if request.in_topic is not None:
        with route.client(route.source) as client:
            topic_id, _ = id_of(client, source.name)
            offsets = offsets_at(client, source.name, *request.in_topic)
        return {number: Position(offset, topic_id) for (_, number), offset in offsets.items()}
    if request.start in (EARLIEST, LATEST):
        return source.resume({})
    if not isinstance(source, Seekable):
        raise Refused(f"cannot replay {source.name} from {request.start[:80]!r}", hint="use `earliest` or `latest`")
    return {0: source.position_at(request.start)}


if __name__ == "__main__":
    sys.stdout.buffer.write(msgspec.json.encode(replay(msgspec.json.decode(sys.stdin.buffer.read(), type=Replay))))
