"""`hw topic produce --csv` on a running platform."""

import json
from datetime import UTC, datetime, timedelta

from headworks.exit_codes import Exit
from support.cli import site


def test_a_file_is_validated_completely_before_it_is_written():
    schema = {"type": "object", "properties": {"id": {"type": "string"}, "level": {"type": "number", "minimum": 0}}}
    rows = "id;level\n" + "".join(f"{number};{number},5\n" for number in range(20_000))
    with site() as here:
        (here.folder / "tank.json").write_text(json.dumps(schema))
        here.up("topics:\n  tank: {schema: tank.json}\n")
        (file := here.folder / "export.csv").write_text(rows + "7;-1\n")
        command = ("topic", "produce", "tank", "--csv", str(file), "--key-column", "id")
        result = here.hw(*command)
        assert result.code == Exit.USAGE and "line 20002" in result.err and "nothing was written" in result.err

        file.write_text(rows)
        here.hw(*command).good()
        tail = ("topic", "tail", "tank", "--from", "earliest", "--raw")
        records = [json.loads(line) for line in here.hw(*tail).good().out.splitlines()]
        assert records == [{"id": str(number), "level": number + 0.5} for number in range(20_000)]
        assert json.loads(here.hw(*tail, "--key", "7").good().out) == records[7]


def test_rows_keep_their_time_and_are_imported_once():
    days = [(datetime.now(UTC) - timedelta(days=age)).strftime("%Y-%m-%dT08:00:00Z") for age in (3, 2, 1, 40)]
    header, rows = "time;sensor;kg\n", [f"{day};a;{kg}\n" for day, kg in zip(days, ("4,5", 10, 7, 1), strict=True)]
    with site() as here:
        here.up("topics:\n  weights: {}\n")
        file = here.folder / "export.csv"

        def produce(*lines):
            file.write_text(header + "".join(lines))
            return here.hw("topic", "produce", "weights", "--csv", str(file), "--key-column", "sensor")

        def stored():
            sql = "select epoch(time) as at, kg from weights order by time"
            lines = here.hw("query", sql, "--csv").good().out.splitlines()[1:]
            return [tuple(map(float, line.split(","))) for line in lines]

        times_s = [datetime.fromisoformat(day).timestamp() for day in days]
        produce(*rows[:2]).good()
        result = produce(*rows[:2]).good()
        assert "skipped 2 rows that an earlier import has written" in result.out + result.err
        assert stored() == [(times_s[0], 4.5), (times_s[1], 10)]

        produce(rows[1], rows[2], rows[2]).good()
        assert [kg for _, kg in stored()] == [4.5, 10, 7, 7]

        result = produce(rows[3])
        assert result.code == Exit.USAGE and "hw topic load" in result.err
