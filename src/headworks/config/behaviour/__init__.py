"""Changes of behaviour: those that a release makes, and those that the `version` of a file selects. Pure.

`table.py` declares each change once, and `affected.py` finds its units. `editions.py` derives the consequences of a
file's version. The table also yields the notes of `hw self-update` and docs/reference/file-versions.md.

In the code, a file's `version` is its *edition*, because releases, units and schemas have versions too.
"""
