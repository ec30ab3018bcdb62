"""Moves the positions of a stopped stage: the program behind `hw stage replay`.

It runs with the stage's user, directory and environment, reads a `Replay` from stdin, and prints an `Outcome`.
"""

from __future__ import annotations

import sys
import threading
from contextlib import closing
from typing import Any, Protocol, runtime_checkable

import msgspec
from msgspec.structs import replace

from headworks.errors import Conflict, Error, Refused
from headworks.model.stage_home import StageHome
from headworks.model.stages import StageSpec
from headworks.stage.assemble import routes_of, source_of, target_of
from headworks.stage.interface import Position, Rewirable, Source
from headworks.stage.kafka.chain_state import id_of
from headworks.stage.positions.claimed_target import ClaimedTarget
from headworks.stage.route import Route
from headworks.streams.client.group_offsets import offsets_at

EARLIEST, LATEST, STORED = "earliest", "latest", "stored"


class Replay(msgspec.Struct, frozen=True):
    """`start`: as typed. `in_topic`: its time and offset, if the source is a topic."""

    spec: StageSpec
    home: StageHome
    start: str
    in_topic: tuple[int, int | None] | None
    is_dry_run: bool = True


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


@runtime_checkable
class Seekable(Protocol):
    """Optional for a source that is not a topic."""

    def position_at(self, text: str) -> Position:
        """The position of a value that the user typed. Raises Refused."""


def replay(request: Replay) -> Outcome:
    """Move the position of each target."""
    spec = replace(request.spec, instances=1, start="newest" if request.start == LATEST else "oldest")
    moves = list[Move]()
    try:
        for route in routes_of(spec, 1, threading.Event()):
            moves += _move(route, request)
    except Error as error:
        return Outcome(moves, error.to_dict())
    return Outcome(moves)


def _move(route: Route, request: Replay) -> list[Move]:
    target = ClaimedTarget(route, target_of, lambda: request.home)
    with closing(source_of(route)) as source, closing(target):
        partitions = source.open()
        after = _requested(route, source, request)
        target.on_question = "continue" if request.start == STORED else "fork"
        if request.is_dry_run:
            before = target.peek(source.name)
        else:
            if isinstance(source, Rewirable) and (former := source.former()) is not None:
                hint = "wait until the change to the chain of stages has completed"
                raise Conflict(f"cannot replay {source.name}: the stage still reads {former.name}", hint=hint)
            before = dict(target.open(source.name, partitions))
            if after:
                target.write([], after)
                target.flush()
                source.keep(after)
    old, new = ({number: position.offset for number, position in side.items()} for side in (before, after or before))
    return [Move(route.target.shown, number, old.get(number), new.get(number)) for number in partitions]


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
