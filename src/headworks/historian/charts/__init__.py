"""Computes the console's data charts. Topics need no extra, so this does not use the engine of `hw query`.

__main__.py       the process that the console starts (`console/charts.py`)
report_jobs.py    computes reports in the same process, which then has low priority
request.py        the parameters of a chart
topic_scan.py     reads a topic; `archive_scan.py` reads Parquet files
extraction.py     turns records into sorted series; `arrow_extraction.py` is its fast path
cache.py          keeps these series for the next request
downsampling.py   reduces the series to the minimum and maximum of each interval
"""
