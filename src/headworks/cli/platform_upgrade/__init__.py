"""`hw self-update`: switch a running platform to another version of Headworks.

`operations/self_update/` installs the version. `host/platform_versions.py` and `host/launcher.py` select the one
to run.
"""
