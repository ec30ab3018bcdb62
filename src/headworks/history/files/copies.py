"""Which rows can be copies of an equal earlier one. Reports note such rows, and `--deduplicate` removes them.

The messages that a broker has queued during an outage all get the time at which they arrive. So equal ones, such as two
pallets of 25 kg, are separate events.
"""

import pyarrow as pa

from headworks.history.files.invalid_rows import has_header, header_member
from headworks.records.event_order import QUEUED_HEADER

IS_NEVER_COPY_SQL = f"coalesce(contains(headers, '{header_member(QUEUED_HEADER)}'), false)"


def is_never_copy(rows: pa.Table) -> pa.Array:
    """`IS_NEVER_COPY_SQL` for rows in memory."""
    return has_header(rows, QUEUED_HEADER)
