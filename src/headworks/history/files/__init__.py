"""The Parquet files of an archive. The targets that write them are in `headworks/connectors/parquet/`.

file_names.py      the names of a stage's files; `original_files.py` has their contents
file_contents.py   encodes them; `arrow_calls.py` runs that in a child process, unless the archive is busy
storage.py         lists and opens them; `row_groups.py` reads them, and `backup_listing.py` lists them for a backup
file_index.py      the time range, keys and columns of each file
origin.py          the topic that a file is a copy of; `writers.py`: the stage that wrote it
due_files.py       the files to expire or merge; `expiry_mark.py` records how far retention has deleted
recoverable_files.py  keeps the files that a changed retention removes for a day
merging.py         merges files, using `external_sort.py` and `day_files.py`; `lineage.py` records which were merged
encodings.py       writes a merged file compactly; `decimal_columns.py` can store its doubles as decimals
journal.py         lists loads and corrections; `handshake.py` coordinates them with the stage
loaded_timings.py  the intervals of loaded signals, which the journal stores
last_states.py     the last rows of each key that retention has deleted
invalid_rows.py    finds invalid readings among rows; `series_keys.py` identifies their series
copies.py          the rows that are separate events although they are equal
rewrite.py         replaces several files atomically
"""
