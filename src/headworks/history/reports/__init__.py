"""Computes the cells of a report from a history. Nothing is stored but a cache, so late data needs no action.

computing.py  the entry point
tallies.py    adds up the measures for one range
scanning.py   reads the days of a range, and as many around it as its keys need
periods.py    the boundaries of shifts, days and months, and the grid of one request
views.py      the finer grids of costs and peaks
readings.py   the values of the measures for one day, sorted by key and time
held_fields.py  completes the readings that have only some of the fields of a measure
measure_runs.py  reduces them to runs, as trends do (`series/runs.py`)
summaries.py  finds the runs of a day, in the cache of trends if possible
series.py     books the runs of one key, and the time between them, to the cells; `dated_series.py` by list row
lifetimes.py  how long a reading counts for a measure
counters.py   turns the runs of a counter into increases, which `counter_series.py` books
epochs.py     the fixed periods in which its guesses are made, whatever the range
windows.py    the measures that read the results of a window stage
resolution.py whether readings are too far apart for the periods, shifts and bands
pace.py       the recent pace of a counter
cells.py      the totals of one group, with their coverage and notes
ledger.py     the series and totals of all keys, in the groups of `signals/grouping.py`
figures.py    the values of all measures at each level of totals, with formulas and the periods of `comparisons.py`
table.py      the result, which `statements.py` transforms by SQL, and `overviews.py` condenses for a summary
"""
