"""PostgreSQL's functions for dates and text in `hw query`."""

from pathlib import Path

import pytest

from headworks.errors import Refused
from headworks.historian.queries import engine
from headworks.historian.queries.scan import Scan
from headworks.historian.queries.tables import TableCatalog
from headworks.operations.platform_zone import PlatformZone

MOMENT = "'2026-03-29 14:05:09.123456+02'::timestamptz"


def value(expression: str, scratch: Path) -> str | None:
    rows = list[tuple[str | None, ...]]()
    catalog = TableCatalog(pytest.fail, print, scratch, Scan())  # type: ignore[arg-type]
    zone = PlatformZone("Europe/Berlin")
    engine.run(f"select {expression}", catalog, "64MB", lambda result: rows.extend(result.rows), zone=zone)
    return rows[0][0]


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        (f"""to_char({MOMENT}, 'yyyy-mm-dd"T"HH24:MI:SS.MS %')""", "2026-03-29T14:05:09.123 %"),
        (f"to_char({MOMENT}, 'Dy DD Mon YY, HH12 AM, IYYY/IW')", "Sun 29 Mar 26, 02 PM, 2026/13"),
        ("to_timestamp('2026-07-01 08:00:00.000000', 'YYYY-MM-DD HH24:MI:SS.US')", "2026-07-01 08:00:00+02"),
        ("to_char(to_date('01.07.2026', 'DD.MM.YYYY'), 'YYYYMMDD')", "20260701"),
        ("to_timestamp(0)", "1970-01-01 01:00:00+01"),
        (f"date_bin('15 minutes', {MOMENT}, '2001-01-01 00:01')", "2026-03-29 14:01:00+02"),
        (f"date_bin('1 day', {MOMENT}, timestamptz '2001-01-01')", "2026-03-29 00:00:00+01"),
        ("format('%s is %L, %3$I: 5%%', 1.5, 'it''s', 'A b')", """1.5 is 'it''s', "A b": 5%"""),
        ("format('{:.1f}%', 1.25::double + 1)", "2.2%"),
        ("'to_char(a, b)'", "to_char(a, b)"),
    ],
)
def test_results(expression: str, expected: str, tmp_path: Path) -> None:
    assert value(expression, tmp_path) == expected


@pytest.mark.parametrize(
    "arguments", ["now(), 'Q'", "now(), 'MONTH'", "now(), 'SSSS'", "now(), 'Y' || 'Y'", "1.5, '9.9'"]
)
def test_other_formats_are_refused(arguments: str, tmp_path: Path) -> None:
    with pytest.raises(Refused):
        value(f"to_char({arguments})", tmp_path)
