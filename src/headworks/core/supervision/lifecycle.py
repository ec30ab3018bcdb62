"""The state machine of an instance, as a transition table. All state changes go through it.

Rows are states and columns are inputs. A dot ignores a late input. A dash marks an impossible input, which fails an
assertion. The table is checked for completeness at import, and `diagram` renders it for the docs.

    start  a run was decided     stop    a stop was decided        wait     a start is blocked, or a decided one is
                                                                            withheld (lease expiry)
    ready  the run is ready      ended   the run failed            backoff  a retry follows soon
    ill    health check failed   ok      the run ended cleanly     retry    retries continue at a long interval
    well   health check passed   reload  the run is reloading      fail     no automatic retry follows
                                 rest    no run is desired         skip     a dependency has failed

Called by `change_status` in core/draft.py.
"""

from headworks.model.state import Status

_TABLE = """
          start    ready ill      well  reload    stop     ended  ok   rest     wait    backoff retry    fail   skip
inactive  starting .     .        .     -         .        .      .    inactive waiting backoff retrying failed skipped
waiting   starting .     .        .     -         .        .      .    inactive waiting backoff retrying failed skipped
starting  -        ready .        .     .         stopping failed done -        waiting -       -        -      -
ready     -        .     degraded .     reloading stopping failed done -        -       -       -        -      -
degraded  -        .     .        ready reloading stopping failed done -        -       -       -        -      -
reloading -        ready degraded ready .         stopping failed done -        -       -       -        -      -
stopping  -        .     .        .     .         .        failed done inactive -       -       -        -      -
backoff   starting .     .        .     -         .        .      .    inactive waiting backoff retrying failed skipped
retrying  starting .     .        .     -         .        .      .    inactive waiting backoff retrying failed skipped
failed    starting .     .        .     -         .        .      .    inactive waiting backoff retrying failed skipped
done      starting .     .        .     -         .        .      .    inactive waiting backoff retrying failed skipped
skipped   starting .     .        .     -         .        .      .    inactive waiting backoff retrying failed skipped
unknown   starting ready degraded ready reloading stopping failed done inactive waiting backoff retrying failed skipped
"""

INPUT_OF = {  # the input that leads to the state a decision requests
    Status.READY: "ready",
    Status.INACTIVE: "rest",
    Status.WAITING: "wait",
    Status.BACKOFF: "backoff",
    Status.RETRYING: "retry",
    Status.FAILED: "fail",
    Status.SKIPPED: "skip",
    Status.RELOADING: "reload",
}


def _read(text: str) -> tuple[tuple[str, ...], dict[tuple[Status, str], Status | None]]:
    head, *rows = [line.split() for line in text.strip().splitlines()]
    cells: dict[tuple[Status, str], Status | None] = {}
    for state, *targets in rows:
        assert len(targets) == len(head), f"a cell is missing in the row of {state}"
        for name, target in zip(head, targets, strict=True):
            cells[Status(state), name] = None if target == "-" else Status(state) if target == "." else Status(target)
    missing = [status for status in Status if (status, head[0]) not in cells]
    assert not missing, f"a row is missing: {missing}"
    return tuple(head), cells


INPUTS, TABLE = _read(_TABLE)


def follow(status: Status, name: str) -> Status:
    """Return the state after input `name`. An invalid transition fails an assertion."""
    target = TABLE[status, name]
    assert target is not None, f"invalid transition {name!r} from state {status.value}"
    return target


def diagram() -> str:
    """The table as a Mermaid state diagram, for the docs."""
    lines = ["stateDiagram-v2", "    [*] --> inactive"]
    arrows: dict[tuple[str, str], list[str]] = {}
    for (status, name), target in TABLE.items():
        if target is not None and target != status:
            arrows.setdefault((status.value, target.value), []).append(name)
    lines += [f"    {source} --> {target}: {', '.join(names)}" for (source, target), names in arrows.items()]
    return "\n".join(lines) + "\n"
