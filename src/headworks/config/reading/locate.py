"""Finds the configuration file of a platform. Read next: `platform_name.py`, `layers.py`."""

import os

from headworks.errors import NotFound

FILE_NAME = "platform.yaml"
FILE_NAMES = (FILE_NAME, "platform.yml")  # in order of precedence


def file_in(directory: str | os.PathLike[str]) -> str | None:
    """The platform file in a directory, or None."""
    files = (os.path.join(directory, name) for name in FILE_NAMES)
    return next((file for file in files if os.path.isfile(file)), None)


def file_of(path: str | os.PathLike[str]) -> str:
    """Resolve a directory to its platform.yaml, and a file to itself. Raises NotFound."""
    name = os.fspath(path)
    file = (file_in(name) or os.path.join(name, FILE_NAME)) if os.path.isdir(name) else name
    if not os.path.exists(file):
        hint = f"run `hw init` to create a {FILE_NAME}" if file != name else "check the path"
        raise NotFound(f"cannot find {file}", hint=hint)
    return os.path.normpath(file)
