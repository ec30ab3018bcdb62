"""Converts what earlier releases stored in a home. No other code knows their formats.

The system process runs these when it opens a home, which includes a restored one. Each is safe to repeat.

    home_files.py      the files beside the store, with one module for each old format
    store_tables.py    the store's tables, from formats 1 and 2
    state.py           the state in the store, to format 9
    specs.py           its specs, and queries.py their SQL
    copied_queries.py  the queries that were in files
    app_files.py       the files of a stored release, in memory, when it is loaded again
    older_command.py   the specs that the previous release's `hw` sends
    notes.py           what an update changes for a platform, with default_notes.py

Archives, topics and positions in other databases are never rewritten, so their readers accept every released format.
"""
