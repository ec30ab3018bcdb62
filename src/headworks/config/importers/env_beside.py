"""Converts the `.env` file that another tool loads implicitly to `env_file:`.

Read next: `procfile.py`.
"""

import os

from headworks.config.importers.draft import Draft, ForeignFile, read_file
from headworks.config.reading.env_file_syntax import parse_env
from headworks.errors import NotFound

ENV_FILE = ".env"


def variables_beside(file: ForeignFile, draft: Draft) -> dict[str, str]:
    """Return the variables of the adjacent `.env`, if any, and apply it to all units from `file`."""
    path = os.path.join(os.path.dirname(file.path), ENV_FILE)
    try:
        env = read_file(path)
    except NotFound:
        return {}
    directory = draft.directory_of(file.path)
    draft.shared.setdefault(file.path, {})["env_file"] = (
        ENV_FILE if directory == "${root_dir}" else f"{directory}/{ENV_FILE}"
    )
    draft.taken.add(ENV_FILE)
    return parse_env(env.text, path, os.environ)
