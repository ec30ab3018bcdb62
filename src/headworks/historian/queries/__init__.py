"""`hw query`: SQL over topics and Parquet targets, run by DuckDB in the command's process.

engine.py      runs the statement
scan.py        derives the needed columns from the statement, and narrowing.py the needed records
redaction.py   hides secrets from restricted queries
limits.py      bounds the queries of remote users
tables.py      resolves table names, and provides each table as local Parquet files
listing.py     lists the tables and their columns
platform_tables.py  the signals, their current values and the alarm history
resampled.py   the table function `resample`
macros.py      PostgreSQL's functions, such as `to_char` and `format`
literals.py    keeps quoted numbers from being rounded
conversion.py  converts the records of a topic, which `history/topic_chunks.py` reads
cache.py       stores converted records for later queries

`cli/query_output.py` prints the result.
"""
