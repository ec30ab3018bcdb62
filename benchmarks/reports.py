"""The energy of each meter and shift, beside one DuckDB query and pandas.

    python benchmarks/reports.py --pandas

Meters report every minute, one reading in 100 is lost, and the days are merged. `hw report` also computes the coverage
and checks each step of the counter; the peers only interpolate it at the ends of the shifts. All results must be equal.
Times include the start of the process, except for the resident one, which is how the console runs reports.
"""

import argparse
import sys
import time
from collections.abc import Mapping
from datetime import date, timedelta
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import duckdb
import machine
from history_changes import cost
from peers import call

from headworks.client import Client
from headworks.historian.reports.ranges import ReportRequest
from headworks.historian.reports.running import finished, run_request
from headworks.history.files.day_files import write_day
from headworks.history.files.parquet_columns import TIME
from support.cli import HW, Site, site
from support.waiting import wait_for

PANDAS_DIRECTORY = Path(__file__).resolve().parent.parent / "build/peers/pandas"
FIRST_DAY, MARGIN_DAYS = date(2025, 3, 1), 9
PLATFORM = """
zone: Europe/Berlin
topics: {readings: {}}
stages: {a: {from: readings, to: 'parquet:archive'}}
shifts: {early: "06:00", late: "14:00", night: "22:00"}
reports: {energy: {topic: readings, per: shift, hold: 10m, measures: {kwh: {increase: kwh}}}}
"""
DUCKDB = """
import sys, duckdb
files, start, end, output = sys.argv[1:]
duckdb.sql(f'''
copy (
  with readings as (select key, epoch_ms(time) as t, kwh from '{files}'),
  edges as (
    select key, epoch_ms(timezone('Europe/Berlin', edge)) as t from (select distinct key from readings),
    generate_series(timestamp '{start} 06:00', timestamp '{end} 06:00', interval 8 hours) _(edge)
  ),
  totals as (
    select e.key, e.t, a.kwh + (b.kwh - a.kwh) * (e.t - a.t) / (b.t - a.t) as total from edges e
    asof join readings a on a.key = e.key and a.t <= e.t asof join readings b on b.key = e.key and b.t > e.t
  )
  select key, lead(total) over (partition by key order by t) - total as kwh from totals qualify kwh is not null
  order by t, key
) to '{output}' ''')
"""
PANDAS = """
import glob, sys, numpy, pandas
files, start, end, output = sys.argv[1:]
edges = pandas.date_range(f"{start} 06:00", f"{end} 06:00", freq="8h").tz_localize("Europe/Berlin").as_unit("ms").asi8
readings = pandas.concat(map(pandas.read_parquet, sorted(glob.glob(files))))
meters = readings.groupby("key")
totals = {key: numpy.diff(numpy.interp(edges, rows.time.astype("int64"), rows.kwh)) for key, rows in meters}
pandas.DataFrame(totals).stack().rename("kwh").to_csv(output)
"""


def write_days(directory: Path, meters: int, days: int) -> None:
    """The counters have three decimals, and never a whole increase, which a report would divide in whole units."""
    for number in range(days + 2 * MARGIN_DAYS):
        day = FIRST_DAY + timedelta(number - MARGIN_DAYS)
        table = duckdb.sql(
            f"select printf('meter-%03d', n // 1440) as key, epoch_ms(date '{day}') + n % 1440 * 60000 "
            f"+ n // 1440 * 97 as time, "
            f"5000 + (({number} * 1440 + n % 1440) * 70 + (hash(n, {number}) % 60)::int) / 1000 as kwh "
            f"from range({meters * 1440}) t(n) where hash({number}, n, 1) % 100 > 0"
        ).to_arrow_table()
        table = table.set_column(1, "time", table["time"].cast(TIME))
        for path in write_day(directory / f"a+{day}", 1, [table], "readings"):
            path.rename(f"{path}.parquet")


def assert_equal(ours: Path, theirs: Path) -> None:
    sql = "select count(*), max(abs(a.kwh - b.kwh)) from read_csv(?) a positional join read_csv(?) b"
    ((count, difference),) = duckdb.execute(sql, [str(ours), str(theirs)]).fetchall()
    assert count == len(ours.read_text().splitlines()) - 1 > 0 and difference < 1e-6, (count, difference)


def install_pandas() -> Path:
    """Return the interpreter of an environment with pandas. In ours, PyArrow would import it for `hw report` too."""
    python = PANDAS_DIRECTORY / "bin/python"
    if not python.exists():
        call(sys.executable, "-m", "venv", PANDAS_DIRECTORY)
    call(python, "-m", "pip", "install", "--quiet", "pandas", "pyarrow")
    return python


def measure(here: Site, meters: int, days: int, pythons: Mapping[str, str | Path]) -> str:
    """`pythons` has the interpreter for the program of each peer that runs."""
    archive, ours, theirs = (here.folder / name for name in ("archive", "ours.csv", "theirs.csv"))
    wait_for(archive.exists, "the stage")
    here.hw("stop", "a").good()
    write_days(archive, meters, days)
    start, end = str(FIRST_DAY), str(FIRST_DAY + timedelta(days))
    command = [HW, "--home", here.home, "report", "energy", "--from", start, "--until", end, "--file", ours]
    cells = ["{:.1f} s, {} MB".format(*cost(*command)) for _ in range(2)]
    for _ in range(2):
        began_s = time.process_time()
        finished(run_request(Client(here.home), ReportRequest("energy", start, end)))
    cells.append(f"{time.process_time() - began_s:.2f} s")
    for program in (DUCKDB, PANDAS):
        if program not in pythons:
            cells.append("–")
            continue
        cells.append(
            "{:.1f} s, {} MB".format(*cost(pythons[program], "-c", program, archive / "*.parquet", start, end, theirs))
        )
        assert_equal(ours, theirs)
    return f"| {days} days of {meters} meters | {' | '.join(cells)} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--year", action="store_true", help="add a year of 300 meters, without the peers")
    parser.add_argument("--meters", type=int, default=200, help="of the month")
    parser.add_argument("--pandas", action="store_true", help="install pandas, and compare with it too")
    options = parser.parse_args()
    pythons: dict[str, str | Path] = {DUCKDB: sys.executable} | ({PANDAS: install_pandas()} if options.pandas else {})
    print(f"{machine.describe()}\n\n| CPU time, peak memory | first | repeated | resident | DuckDB | pandas |")
    print("|---" * 6 + "|")
    for meters, days in [(options.meters, 31), *([(300, 365)] if options.year else [])]:
        with site() as here:
            here.up(PLATFORM)
            print(measure(here, meters, days, pythons if days < 365 else {}), flush=True)


if __name__ == "__main__":
    main()
