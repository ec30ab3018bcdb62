"""The full sweep of the cron engine against the brute-force oracle: every distinct zone and transition, 1970-2037.

For each zone it covers ± 36 h around each transition and one whole year, with all expressions and policies of
support/time_oracle, and expects no differences. It takes about two hours on one core. Finished zones are recorded in a
file in build/, so runs can resume and share the work. A change to the code or the zone rules starts a new file:

    python benchmarks/time_oracle.py                      # all, or what is left of it
    python benchmarks/time_oracle.py --quick              # each kind of change once, no years: half an hour
    python benchmarks/time_oracle.py --part 1/4           # a quarter; start 2/4, 3/4 and 4/4 beside it
    python benchmarks/time_oracle.py --for 10m            # stop after ten minutes
"""

import argparse
import json
import random
import sys
import time
from datetime import UTC, datetime
from pathlib import Path
from zlib import crc32
from zoneinfo import ZoneInfo, available_timezones

sys.path.insert(0, str(Path(__file__).parents[1] / "tests"))

from headworks.schedules import cron_expression, cron_times
from support import time_oracle
from support.time_oracle import DAY_S, EXPRESSIONS, HOUR_S, Engine, changes, differences, walk

YEARS = range(1970, 2038)
YEAR_WEIGHT = 20  # the cost of a whole year, in transitions
ENGINE = Engine(cron_expression, cron_times)


def distinct_zones() -> dict[str, list[int]]:
    """One name for each history of offsets, with the instants of its changes; in an order that mixes the continents."""
    known: dict[tuple[object, ...], str] = {}
    histories = {}
    for zone in sorted(available_timezones()):
        instants = [at for year in YEARS for at in changes(zone, year)]
        offsets = [datetime.fromtimestamp(at, ZoneInfo(zone)).utcoffset() for at in (0, *instants)]
        if known.setdefault((*instants, *offsets), zone) == zone:
            histories[zone] = instants
    order = list(histories)
    random.Random(0).shuffle(order)
    return {zone: histories[zone] for zone in order}


def new_kinds(zones: dict[str, list[int]]) -> dict[str, list[int]]:
    """Only the changes that no zone before had: New York and Chicago jump at the same time of the same day."""
    known = set()
    by_zone: dict[str, list[int]] = {}
    for zone, instants in zones.items():
        for at in instants:
            before, after = (datetime.fromtimestamp(instant, ZoneInfo(zone)) for instant in (at - 1, at))
            kind = before.replace(tzinfo=None), after.replace(tzinfo=None)
            if kind not in known:
                known.add(kind)
                by_zone.setdefault(zone, []).append(at)
    return by_zone


def check(zone: str, instants: list[int], *, with_year: bool) -> list[str]:
    """All differences of one zone."""
    wrong: list[str] = []
    for at in instants:
        seen = walk(zone, at - 36 * HOUR_S, at + 36 * HOUR_S, 30 if at % 60 else 60)
        wrong += differences(ENGINE, zone, seen, EXPRESSIONS)
    if with_year:
        start = int(datetime(YEARS[crc32(zone.encode()) % len(YEARS)], 1, 1, tzinfo=UTC).timestamp())
        seen = walk(zone, start, start + 366 * DAY_S, 30 if zone == "Africa/Monrovia" else 60)
        wrong += differences(ENGINE, zone, seen, EXPRESSIONS)
    return wrong


def seconds(text: str) -> float:
    """The seconds of 90s, 10m, 2h."""
    return float(text[:-1]) * {"s": 1, "m": 60, "h": 3600}[text[-1]]


def arguments() -> argparse.Namespace:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--quick", action="store_true", help="each kind of change once, and no whole years")
    options.add_argument("--part", default="1/1", help="N/M: the N-th of M parts")
    options.add_argument("--for", dest="for_s", type=seconds, default=float("inf"), help="stop after 90s, 10m, 2h")
    options.add_argument("--state", type=Path, help="finished zones, one a line; default: a file in build/")
    return options.parse_args()


def default_state(zones: dict[str, list[int]], quick: bool) -> Path:
    """The results that hold for these zones, and for the code as it is."""
    checksum = crc32(json.dumps(zones).encode())
    for path in [*sorted(Path(cron_times.__file__).parent.glob("*.py")), Path(time_oracle.__file__), Path(__file__)]:
        checksum = crc32(path.read_bytes(), checksum)
    return Path("build") / f"time_oracle{'_quick' if quick else ''}-{checksum:08x}.jsonl"


def main() -> int:
    given = arguments()
    part, parts = (int(number) for number in given.part.split("/"))
    zones = new_kinds(distinct_zones()) if given.quick else distinct_zones()
    given.state = given.state or default_state(zones, given.quick)
    given.state.parent.mkdir(parents=True, exist_ok=True)
    finished = [json.loads(line) for line in given.state.read_text().splitlines()] if given.state.exists() else []
    left = [zone for zone in list(zones)[part - 1 :: parts] if zone not in {result["zone"] for result in finished}]
    print(f"{len(zones)} distinct zones, {len(EXPRESSIONS)} expressions; {len(left)} zones to do", file=sys.stderr)

    work = {zone: len(zones[zone]) + (0 if given.quick else YEAR_WEIGHT) for zone in left}
    started, done = time.monotonic(), 0
    for number, zone in enumerate(left, 1):
        if time.monotonic() - started > given.for_s:
            break
        wrong = check(zone, zones[zone], with_year=not given.quick)
        finished.append({"zone": zone, "changes": len(zones[zone]), "differences": wrong})
        with given.state.open("a") as state:
            state.write(json.dumps(finished[-1]) + "\n")
        done += work[zone]
        eta_s = (time.monotonic() - started) / done * (sum(work.values()) - done)
        print(f"{number}/{len(left)} {zone}: {len(wrong)} differences, {eta_s / 60:.0f} min to go", file=sys.stderr)

    wrong = [text for result in finished for text in result["differences"]]
    print(f"{len(finished)} zones, {sum(result['changes'] for result in finished)} changes: {len(wrong)} differences")
    print("\n".join(wrong[:20]))
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
