"""Headworks collects readings from devices, keeps their history, raises alarms and reports totals.

It also supervises, schedules and deploys the programs around them.

`model/` defines the shared types, `core/` makes decisions, `host/` performs I/O, and `system/` connects them.
"""

__version__ = "0.6.0"

# The garbage collector's allocation threshold. The default of 700 makes imports about 10% slower.
GARBAGE_OBJECTS = 10_000
