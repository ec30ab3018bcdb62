"""Writes the files that a configuration needs in the home before it is applied. Every step is idempotent."""

import shutil
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

from headworks.config.recipes.pins import Pin, read_pins, write_pin
from headworks.config.recipes.recipe import Recipe, is_shipped
from headworks.config.secret_files import SecretFiles
from headworks.config.secrets import generate_secret
from headworks.errors import Refused
from headworks.foundation import files
from headworks.home import Layout
from headworks.model.cluster.replication import Definition

PUBLIC = 0o755  # a service may run as another user


@dataclass(frozen=True)
class Provisioning:
    """The services by short name, and the names of the secrets to generate if they are missing."""

    services: dict[str, tuple[Recipe, Pin]] = field(default_factory=dict)
    secrets: set[str] = field(default_factory=set)
    replicated: dict[str, Definition] = field(default_factory=dict)  # with the revisions that they are based on
    shared_secrets: set[str] = field(default_factory=set)  # the `secrets` that other nodes need

    def user_files(self) -> list[Path]:
        """The files of all recipes that are not shipped."""
        recipes = (recipe for recipe, pin in self.services.values() if not is_shipped(pin.recipe))
        return [recipe.directory / name for recipe in recipes for name in recipe.files]


def provision(home: Path, provisioning: Provisioning) -> None:
    """Store recipes, pins and generated secrets durably. Raises Refused."""
    pins = read_pins(home) if provisioning.services else {}
    try:
        for name, (recipe, pin) in provisioning.services.items():
            _copy(recipe, home / Layout.RECIPES / pin.digest)
            if pins.get(name) != pin:
                write_pin(home, name, pin)
        for name in sorted(provisioning.shared_secrets):
            SecretFiles(home).generate(name)
        for name in sorted(provisioning.secrets):
            generate_secret(home, name)
    except OSError as error:
        raise Refused(f"cannot write to {home}: {error}", hint="the configuration was not applied") from None


def _copy(recipe: Recipe, target: Path) -> None:
    if target.is_dir():
        return
    target.parent.mkdir(parents=True, exist_ok=True)
    target.parent.chmod(PUBLIC)
    staging = Path(tempfile.mkdtemp(prefix=".", dir=target.parent))
    try:
        for name, content in recipe.files.items():
            (staging / name).parent.mkdir(parents=True, exist_ok=True)
            files.replace(staging / name, content, durable=False)
        for path in (staging, *staging.rglob("*")):
            path.chmod(PUBLIC)
        files.sync_tree(staging)
        staging.rename(target)
    except OSError:
        shutil.rmtree(staging, ignore_errors=True)
        if not target.is_dir():  # otherwise a concurrent command has made the same copy
            raise
    files.sync(target.parent)
    files.sync(target.parent.parent)
