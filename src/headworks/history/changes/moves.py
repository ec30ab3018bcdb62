"""Finds the periods whose readings a correction gives another key or time. Read next: `signals/moves.py`."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from itertools import groupby, pairwise, zip_longest
from operator import attrgetter
from typing import NamedTuple

import pyarrow as pa

from headworks.connector_api.fields import ARRIVAL
from headworks.foundation.sizes import pluralize
from headworks.history.changes.reconciling import PRUNING_KEYS_MAX
from headworks.history.changes.workspace import Workspace
from headworks.history.database import ROW
from headworks.history.files.journal import MOVES_MAX
from headworks.history.files.row_groups import ANY_KEY
from headworks.signals.moves import Move
from headworks.signals.timelines import EARLY_MS

STRETCHES_MAX = 32  # of a key
_KEYS = pa.schema([("key", pa.string())])
_PERIODS = pa.schema([("key", pa.string()), ("first_ms", pa.int64()), ("last_ms", pa.int64())])
# Spans have the times at which readings arrived. So they stay if a shift repairs a device's clock, which brings most
# readings closer to their arrival, unless an earlier shift has moved them. A tiny shift counts as none.
# The later stretches of a key are joined, which bounds the result.
_STRETCHES_SQL = f"""
with pairs as (
    select stored.key, coalesce(new.key, stored.key) as new_key, epoch_ms(stored.time) as old_ms,
        epoch_ms(coalesce(new.time, stored.time)) as new_ms,
        abs(epoch_ms(new.time) - {{arrival_ms}}) < abs(epoch_ms(stored.time) - {{arrival_ms}}) as is_closer
    from stored left join updated new using ({ROW}) where stored.key is not null
), destinations as (
    select key, new_key, if(abs(new_ms - old_ms) < {EARLY_MS} or is_repair, 0, new_ms - old_ms) as shift_ms,
        new_ms - shift_ms as time_ms
    from (
        select *, avg(is_closer::int) over (partition by key) > 0.5 and key not in (from shifted) as is_repair
        from pairs
    )
), changes as (
    select *, lag((new_key, shift_ms)) over (partition by key order by time_ms, new_key, shift_ms)
        is distinct from (new_key, shift_ms) as is_first
    from destinations
), numbered as (
    select *, sum(is_first::int) over (partition by key order by time_ms, new_key, shift_ms) as stretch from changes
)
select key, min(time_ms), max(time_ms), new_key, min(shift_ms), max(shift_ms)
from numbered group by key, new_key, least(stretch, {STRETCHES_MAX + 1})
"""


class _Stretch(NamedTuple):
    """Consecutive readings of a key with the same destination, which may be where they are."""

    first_ms: int
    last_ms: int
    new_key: str
    shift_ms_min: int
    shift_ms_max: int


class MoveFinder:
    """The last reading of a key stands for the time until `end_ms`."""

    def __init__(self, workspace: Workspace, end_ms: int) -> None:
        self._workspace, self._end_ms = workspace, end_ms
        self._stretches = defaultdict[str, list[_Stretch]](list)

    def examine(self) -> None:
        """Compare the tables `stored` and `updated`."""
        workspace = self._workspace
        shifted = {move.new_key for move in workspace.snapshot.journal.moves_in_effect if move.shift_ms}
        workspace.database.fill("shifted", _KEYS, [pa.table({"key": sorted(shifted)}, schema=_KEYS)])
        has_arrivals = workspace.database.first(
            f"select 1 from (describe stored) where column_name = '{ARRIVAL}' and column_type like 'TIMESTAMP%'"
        )
        query = _STRETCHES_SQL.format(arrival_ms=f"epoch_ms(stored.{ARRIVAL})" if has_arrivals else "null::bigint")
        for key, *stretch in workspace.database.rows(query):
            self._stretches[key].append(_Stretch._make(stretch))

    def finish(self) -> None:
        """Give the workspace the moves, and warn of those that may change the validity of readings."""
        workspace, moves = self._workspace, list[Move]()
        for key, stretches in sorted(self._stretches.items()):
            moves += (move for move in self._moves(key, stretches) if move.is_shared or _is_move(move))
        self._warn(
            {move.old_key for move in moves if move.is_shared},
            "the readings of {} do not move as whole periods, so trends and reports may hold other values than before",
        )
        self._warn(
            {move.old_key for move in moves if move.shift_ms},
            "any recorded outages of {} move with the readings, which misplaces them if only a device's clock was off",
        )
        moves = list(filter(_is_move, moves))
        self._warn(
            self._mixed_keys(moves),
            "moved readings mix with those of {}, so each ends the previous value, and one interval applies to both",
        )
        if len(workspace.snapshot.journal.moves) + len(moves) > MOVES_MAX:
            self._warn(
                {move.old_key for move in moves},
                f"the intervals and outages of {{}} do not follow the readings, as the limit is {MOVES_MAX:,} moves",
            )
        else:
            workspace.moves = moves

    def _moves(self, key: str, stretches: Sequence[_Stretch]) -> Iterator[Move]:
        in_order = groupby(sorted(stretches), attrgetter("new_key", "shift_ms_min", "shift_ms_max"))
        joined = [_joined(list(group)) for _, group in in_order]
        is_shared = len(joined) > STRETCHES_MAX or any(item.shift_ms_min != item.shift_ms_max for item in joined)
        is_shared |= any(item.last_ms >= later.first_ms for item, later in pairwise(joined))
        if is_shared:
            by_key = groupby(sorted(joined, key=attrgetter("new_key")), attrgetter("new_key"))
            joined = [_joined(list(group)) for _, group in by_key]
        for item, following in zip_longest(joined, [] if is_shared else joined[1:]):
            end_ms = following.first_ms if following else max(self._end_ms, item.last_ms + 1)
            shift_ms = item.shift_ms_min if item.shift_ms_min == item.shift_ms_max else 0
            yield Move(key, item.new_key, item.first_ms, item.last_ms, end_ms, shift_ms, is_shared)

    def _mixed_keys(self, moves: Sequence[Move]) -> set[str]:
        """The new keys that keep readings of their own between the moved ones, or get those of several keys."""
        if not moves:
            return set()
        workspace, mixed = self._workspace, set[str]()
        arrivals = sorted((move.new_key, move.start_ms + move.shift_ms, move.last_ms + move.shift_ms) for move in moves)
        for (key, _, last_ms), (next_key, first_ms, _) in pairwise(arrivals):
            if key == next_key and first_ms < last_ms:
                mixed.add(key)
        vacated = [(move.old_key, move.start_ms, move.last_ms) for move in moves if not move.is_shared]
        for name, periods in (("arrivals", arrivals), ("vacated", vacated)):
            rows = [dict(zip(_PERIODS.names, period, strict=True)) for period in periods]
            workspace.database.fill(name, _PERIODS, [pa.Table.from_pylist(rows, _PERIODS)])
        period = range(min(item[1] for item in arrivals), max(item[2] for item in arrivals) + 1)
        is_within = "stored.key = {0}.key and epoch_ms(stored.time) between {0}.first_ms and {0}.last_ms".format
        keys = sorted({move.new_key for move in moves})
        for day in workspace.each("comparing", workspace.stored_days(period)):
            workspace.read_day(
                day, workspace.columns.before, period, keys if len(keys) <= PRUNING_KEYS_MAX else ANY_KEY
            )
            found = workspace.database.rows(
                f"select distinct stored.key from stored semi join arrivals on {is_within('arrivals')} "
                f"anti join vacated on {is_within('vacated')}"
            )
            mixed.update(key for (key,) in found)
        return mixed

    def _warn(self, keys: Collection[str], text: str) -> None:
        if keys:
            others = f" and {pluralize(len(keys) - 1, 'other key')}" if len(keys) > 1 else ""
            self._workspace.warnings.append(text.format(f"{min(keys)[:100]}{others}"))


def _is_move(move: Move) -> bool:
    return move.old_key != move.new_key or move.shift_ms != 0


def _joined(stretches: Sequence[_Stretch]) -> _Stretch:
    firsts_ms, lasts_ms, new_keys, shifts_ms_min, shifts_ms_max = zip(*stretches, strict=True)
    return _Stretch(min(firsts_ms), max(lasts_ms), new_keys[0], min(shifts_ms_min), max(shifts_ms_max))
