"""The CSV form of the alert history."""

import subprocess
import sys

WITHOUT_QUERY_EXTRA = """
import sys
sys.modules.update(duckdb=None, pyarrow=None)
from headworks.cli.alarms.alert_list import print_history_csv
print_history_csv({"columns": ["key", "peak"], "rows": [["=tank", -1.5], [None, 2]]})
"""


def test_the_history_is_printed_without_duckdb() -> None:
    printed = subprocess.check_output([sys.executable, "-c", WITHOUT_QUERY_EXTRA], text=True)
    assert printed.splitlines() == ["key,peak", "'=tank,-1.5", ",2"]
