"""Removing a service deletes its downloaded programs, unless another service uses them."""

from pathlib import Path

from headworks.config.recipes.pins import Pin, PinnedPrograms, write_pin
from headworks.operations.services.removal import forget


def test_packages_stay_until_their_last_service_is_removed(tmp_path: Path) -> None:
    shared, other = (PinnedPrograms.from_packages([package]) for package in ("postgresql=18", "valkey-server=9"))
    for name, programs in (("first", shared), ("second", shared), ("cache", other)):
        programs.prefix(tmp_path).mkdir(parents=True, exist_ok=True)
        write_pin(tmp_path, name, Pin("recipe", programs=programs))
    forget(tmp_path, "first")
    assert shared.prefix(tmp_path).is_dir()
    forget(tmp_path, "second")
    assert not shared.prefix(tmp_path).exists() and other.prefix(tmp_path).is_dir()
