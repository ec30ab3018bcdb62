"""The format number of a home, which covers everything written there. It is stored as `meta.format`.

It rises only with a step in `migrations/`. A version that finds a higher number than its own refuses to start and
reports both numbers, so a rollback of Headworks works only within a format.

`hw self-update` starts the new version with the home's current format, which is raised once that version has passed its
trial (`system/startup/version_trial.py`).
"""

FORMAT = 9
