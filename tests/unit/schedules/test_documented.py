"""The table of expressions in docs/programs/schedules.md matches the engine."""

import re
from datetime import UTC, datetime
from pathlib import Path

from headworks.schedules.cron_expression import parse
from headworks.schedules.cron_times import next_instant

PAGE = Path(__file__).parents[3] / "docs/programs/schedules.md"


def test_documented_expressions_fire_as_documented():
    rows = re.findall(r"^\| `([^`]+)` \| [^|]+ \| (\d{4}-\d\d-\d\d \d\d:\d\d:\d\d) \|$", PAGE.read_text(), re.M)
    assert len(rows) >= 12
    start = datetime(2026, 1, 1, tzinfo=UTC).timestamp()
    for expression, first in rows:
        at = next_instant(parse(expression), "UTC", start)
        assert at is not None
        assert datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%d %H:%M:%S") == first, expression
