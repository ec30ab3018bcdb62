"""Backs up a home to a single archive and restores it. `operations/offsite/` sends such archives to a repository.

Read next: `writing.py`, `selection.py` (contents), `instant.py` and `servers.py` (consistency), `restoring.py`.
User data: `dumps.py`, `user_files.py`, `config_files.py`. Called by `cli/commands/backup.py`.
"""
