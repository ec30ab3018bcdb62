"""Pipeline tests: input records and expected results, run on the working copy by `stage/offline/`.

cases.py          reads a test file
execution.py      runs a test
report_rows.py    computes a report from the records of a test
differences.py    compares expected and actual results
recording.py      writes real records as a test

`operations/working_copy.py` loads the stages without a platform or secrets.
"""
