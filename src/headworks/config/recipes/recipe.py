"""Finds a recipe and reads its directory into memory, so that the validated files are the ones that get pinned."""

import hashlib
import os
from pathlib import Path
from typing import NamedTuple

import msgspec

from headworks.config.reading.regular_files import read_regular_file
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.recipes.pins import Pin
from headworks.errors import NotFound, Refused
from headworks.home import Layout

SHIPPED = Path(__file__).parents[2] / "recipes"
RECIPE_FILE = "recipe.yaml"
FILES_MAX = 100
SIZE_BYTES_MAX = 1 << 20


class Recipe(NamedTuple):
    """The files of a recipe by relative path."""

    directory: Path
    files: dict[str, bytes]

    @property
    def digest(self) -> str:
        """Identifies the content."""
        return hashlib.blake2b(msgspec.json.encode(sorted(self.files.items())), digest_size=8).hexdigest()


def is_shipped(use: str) -> bool:
    """Whether the value of `use:` is a name rather than a path."""
    return "/" not in use


def find_recipe(pin: Pin, base: str, home: str | None) -> Recipe:
    """Read a user's recipe relative to `base`, or a shipped one in its pinned version. Raises NotFound or Refused."""
    if not is_shipped(pin.recipe):
        try:
            return read_recipe(Path(base, pin.recipe))
        except NotFound as error:
            if home is None or not pin.digest:
                raise
            hint = f"the last applied version is in {Path(home, Layout.RECIPES, pin.digest)}"
            raise NotFound(error.message, hint=hint) from None
    if home is not None and pin.digest and (copy := Path(home, Layout.RECIPES, pin.digest)).is_dir():
        return read_recipe(copy)
    names = sorted(path.parent.name for path in SHIPPED.glob(f"*/{RECIPE_FILE}"))
    if pin.recipe not in names:
        hint = f"{did_you_mean(pin.recipe, names, 'recipes')}\nfor your own recipe, write a path: ./{pin.recipe}"
        raise NotFound(f"unknown recipe `{pin.recipe}`", hint=hint)
    return read_recipe(SHIPPED / pin.recipe)


def read_recipe(directory: Path) -> Recipe:
    """Read all files except hidden ones and Python's bytecode caches."""
    if not os.path.isfile(directory / RECIPE_FILE):
        raise NotFound(f"cannot find {directory / RECIPE_FILE}", hint="the path is relative to this file")
    contents: dict[str, bytes] = {}
    for parent, directories, names in os.walk(directory, followlinks=True):
        directories[:] = filter(_is_included, directories)
        for path in (Path(parent, name) for name in names if _is_included(name)):
            try:
                contents[str(path.relative_to(directory))] = read_regular_file(str(path), SIZE_BYTES_MAX + 1)
            except OSError as error:
                raise Refused(
                    f"cannot read {path}: {error.strerror}", hint="all files of a recipe are copied"
                ) from None
            if len(contents) > FILES_MAX or sum(map(len, contents.values())) > SIZE_BYTES_MAX:
                message = f"the recipe {directory} exceeds {FILES_MAX} files or {SIZE_BYTES_MAX >> 20} MiB"
                raise Refused(message, hint="keep programs and data outside of the recipe's directory")
    return Recipe(directory, contents)


def _is_included(name: str) -> bool:
    return not name.startswith(".") and name != "__pycache__" and name.isprintable()
