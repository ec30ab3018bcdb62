"""Continuous backups to a restic repository, recovery from it, and restore drills.

A backup is several restic snapshots. The *parts* hold large content: files read in place, base copies and dumps. The
*cut* is an ordinary backup archive with the rest, and with references to its parts. It is stored last, after the parts
have been verified, so it commits the backup.

Read next: `shipping.py`, `cut_archive.py`, `catalog.py` (tags, ownership and retention), `verification.py`,
`keys.py`, `fetching.py`, `drill.py`.
"""
