"""Start latency, compared with a bare spawn loop and with another version of Headworks.

    python benchmarks/starts.py                                  # three minutes
    python benchmarks/starts.py --other ../earlier/.venv/bin/hw  # did a change make it slower?

The loop measures the machine's current speed, so ratios are comparable between runs. The children are those of
supervision.py. The loop reaps them with `wait`, which is slightly faster than a pidfd.
"""

import argparse
import os
import signal
import statistics
import time
from pathlib import Path

import machine
from peers import Headworks, Loop, Peer
from supervision import SETTLE_S, one, running
from tables import Results, Row, table

FIRST_STARTS, KILLS, PAUSE_S = 7, 30, 0.05

RATIOS = (
    Row("start ratio", "{units} units started ÷ the loop", "{:.1f}", compared=False),
    Row("back ratio", "restart time ÷ the loop", "{:.1f}", compared=False),
    Row("first before", "the first unit ÷ the other version", "{:.2f}", compared=False),
    Row("start before", "{units} units started ÷ the other version", "{:.2f}", compared=False),
    Row("back before", "restart time ÷ the other version", "{:.2f}", compared=False),
    Row("cpu", "supervisor CPU time for {units} starts", "{:.2f} s", compared=False),
)
TIMES = (  # supervision.py reports these
    Row("first", "time to first unit", "{:.0f} ms", compared=False),
    Row("start", "{units} units started", "{:.2f} s", compared=False),
    Row("back", "restart after SIGKILL, p50", "{:.1f} ms", compared=False),
)


def measure(peer: Peer, options: argparse.Namespace) -> dict[str, float]:
    """One round of one supervisor."""
    first_ms = statistics.median(one(peer, options)["first"] for _ in range(FIRST_STARTS))
    with running(peer, options.units) as (workspace, start_pipe, start_s):
        time.sleep(SETTLE_S)
        cpu_s = machine.cost(workspace.marked() - workspace.children() | peer.daemons(workspace)).cpu_s
        back_ms = []
        for pid in sorted(workspace.children())[:KILLS]:
            killed = time.perf_counter()
            os.kill(pid, signal.SIGKILL)
            back_ms.append((start_pipe.wait(1) - killed) * 1e3)
            time.sleep(PAUSE_S)
    return {"first": first_ms, "start": start_s, "cpu": cpu_s, "back": statistics.median(back_ms)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--units", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--other", type=Path, metavar="HW", help="the command `hw` of another installation")
    parser.add_argument("--times", action="store_true", help="also print the times behind the ratios")
    options = parser.parse_args()
    before, versions, of_loop = machine.describe(), [(Headworks(Path()), Results("headworks"))], Results("loop")
    if options.other:
        other = Headworks(Path())
        other.hw = options.other.absolute()
        versions.append((other, Results("the other version")))
    for _ in range(options.rounds):
        plain = measure(Loop(Path()), options)
        of_loop.add(plain)
        for peer, results in versions:
            values = measure(peer, options)
            results.add(values | {f"{key} ratio": values[key] / plain[key] for key in ("start", "back")})
        if options.other:
            ours, other_values = (results.values for _, results in versions)
            versions[0][1].add(
                {f"{key} before": ours[key][-1] / other_values[key][-1] for key in ("first", "start", "back")}
            )
    print(f"rounds: {options.rounds}. {before}\n")
    rows = (*RATIOS, *TIMES) if options.times else RATIOS
    print(table(rows, [*(results for _, results in versions), of_loop], units=f"{options.units:,}"))


if __name__ == "__main__":
    main()
