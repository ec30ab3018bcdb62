"""The reader of signals, for trends and exports. A topic without an archive needs no extra.

points.py          the readings of a signal as columns
record_points.py   extracts them from records; `archive_points.py` from archived rows
spool.py           holds those that the archive lacks; `archived_days.py` finds the others
runs.py            reduces readings to runs, also for reports
summaries.py       caches the runs of both; `summarised_days.py` finds those of a day's files
upkeep.py          the process that summarises merged days in advance
segments.py        decides for how long the readings of a signal were valid
reader.py          reads signals in order of time, beginning with the value before the period
"""
