"""Computes the console's data charts. Topics need no extra, so this does not use the engine of `hw query`.

__main__.py       the process that the console starts (`console/charts.py`)
report_jobs.py    computes reports in the same process, which then has low priority
request.py        the parameters of a chart

A chart of signals, with their validity:

trends.py         answers its request
histories.py      opens a history for `history/series/`; `recent.py` reads the part that is only in the topic
tracing.py        turns readings into lines, gaps and statistics; `bands.py` draws states

A chart of records, which has a filter, a time field or another grouping than the key:

topic_scan.py     reads a topic; `archive_scan.py` reads Parquet files
extraction.py     turns records into sorted series; `arrow_extraction.py` is its fast path
cache.py          keeps these series for the next request
downsampling.py   reduces the series to the minimum and maximum of each interval
"""
