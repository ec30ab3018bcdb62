"""Volumes: those of `volumes:`, and sized data directories. `host/data_directories.py` adds the hooks of `data:`.

`local.py` and `contents.py` run as the platform's user. `allocations.py` and `devices.py` make their changes as root,
only in `hw volume apply` and `hw volume rm`, and never open a path inside the home or a volume.
"""
