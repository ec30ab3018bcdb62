"""Conda packages, fetched once into build/conda/. Every `Site` uses that offline directory instead of the network."""

import sys
from functools import cache
from pathlib import Path

import pytest
import yaml

from headworks.config.recipes.recipe import RECIPE_FILE, SHIPPED
from headworks.errors import Unavailable
from headworks.operations.services import conda, maven
from headworks.operations.services.packages import install, scratch_in
from headworks.operations.services.tested_versions import with_tested_versions

CACHE = Path(__file__).resolve().parents[2] / "build" / "conda"
CHANNEL = CACHE / "channel"


def _progress(message: str) -> None:
    """The stdout of a benchmark is copied into the manual."""
    print(message, file=sys.stderr)


@cache
def channel(*packages: str) -> Path:
    """The package directory, with these packages in it. Skips the test if they cannot be fetched."""
    CHANNEL.mkdir(parents=True, exist_ok=True)
    marker = CACHE / f"{'_'.join((conda.MICROMAMBA_FILE, *with_tested_versions(packages)))}.complete"
    with scratch_in(CHANNEL, _progress) as scratch:
        if not marker.exists():
            source = conda.CondaChannel(conda.DEFAULT_CHANNEL, scratch, _progress)
            try:
                source.export(packages, conda.native_subdir(), CHANNEL)
            except Unavailable as error:
                pytest.skip(f"the conda package {packages[0]} cannot be fetched: {error.message}")
            marker.touch()
    return CHANNEL


@cache
def jars(recipe: str) -> Path:
    """The package directory, with the jars of a shipped recipe in it."""
    CHANNEL.mkdir(parents=True, exist_ok=True)
    pinned = yaml.safe_load((SHIPPED / recipe / RECIPE_FILE).read_text())["programs"]["jars"]
    with scratch_in(CHANNEL, _progress):
        maven.export(maven.CENTRAL, pinned, CHANNEL, _progress)
    return CHANNEL


@cache
def installed(*packages: str) -> Path:
    """The `bin` directory of a cached environment with these packages."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(conda.SOURCE_VARIABLE, str(channel(*packages)))
        return install(CACHE, packages, _progress)
