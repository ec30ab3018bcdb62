"""Parquet files in a directory or an S3 bucket. The targets that write them are in `headworks/connectors/parquet/`.

file_names.py    the names of a stage's files; `original_files.py` has their contents
storage.py       lists and opens them; `s3_storage.py` does so for a bucket
file_index.py    the time range, keys and columns of each file
origin.py        the topic that a file is a copy of
maintenance.py   applies `retention` and `merge` in the background
expiry_mark.py   how far retention has deleted
merging.py       chooses and merges files, using `external_sort.py`; `lineage.py` records which were merged
rewrite.py       replaces several files atomically
"""

import os

os.environ.setdefault("ARROW_DEFAULT_MEMORY_POOL", "system")  # read on import; the default retains 20 MB more
