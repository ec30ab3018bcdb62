"""Where the deployed apps of a home are, with and without `apps_directory`."""

from pathlib import Path

from headworks.home import Layout, apps_directory, watched_path


def test_apps_are_in_the_home_or_at_its_symlink_target(tmp_path: Path) -> None:
    assert apps_directory(tmp_path) == f"{tmp_path}/modules"
    (tmp_path / Layout.APPS).symlink_to(tmp_path / "apps")
    assert apps_directory(tmp_path) == f"{tmp_path}/apps"


def test_a_watched_app_directory_moves_with_the_apps(tmp_path: Path) -> None:
    (tmp_path / Layout.APPS).symlink_to(tmp_path / "apps")
    assert watched_path(tmp_path, "modules/shop/data/in/") == f"{tmp_path}/apps/shop/data/in/"
    assert watched_path(tmp_path, "/srv/modules/in/") == "/srv/modules/in/"


def test_a_relative_link_starts_at_the_home(tmp_path: Path) -> None:
    (home := tmp_path / "home").mkdir()
    (home / "modules").symlink_to("../apps")
    assert apps_directory(home) == str(tmp_path / "apps")
