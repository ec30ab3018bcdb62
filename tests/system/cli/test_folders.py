"""Commands in one directory never accidentally stop or replace a platform that runs from another."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from support.cli import Done, Site, site
from support.waiting import wait_for

SERVICE = "version: 2\nplatform: web\nservices:\n  {}: {{command: [{}], ready: spawned}}\n"


class Folders:
    """Sibling directories without an explicit home."""

    def __init__(self, here: Site) -> None:
        self.here = here
        here.home = here.root / ".headworks/web"  # stopped after the test

    def make(self, name: str, service: str = "app", command: str = 'sleep, "86400"') -> Path:
        folder = self.here.root / name
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "platform.yaml").write_text(SERVICE.format(service, command))
        return folder

    def hw(self, folder: Path, *words: str) -> Done:
        """Run `hw` in a directory."""
        return self.here.hw(*words, folder=folder, env={"HEADWORKS_HOME": "", "PWD": str(folder)})

    def pids(self, folder: Path, *words: str) -> dict[str, int]:
        units = self.hw(folder, "ps", "--json", *words).good().json["units"]
        return {unit["name"]: unit["pid"] for unit in units}


@pytest.fixture
def folders() -> Iterator[Folders]:
    with site() as here:
        yield Folders(here)


def test_a_second_directory_with_the_same_name_stops_nothing(folders: Folders) -> None:
    first, second = folders.make("first", "shop"), folders.make("second", "blog")
    folders.hw(first, "up", ".", "--wait").good()
    runs = folders.pids(first)
    for words in (("up", ".", "-d"), ("up", "-d"), ("apply",), ("plan",), ("stop", "--all"), ("down",)):
        refused = folders.hw(second, *words)
        assert refused.code == 2 and f"it belongs to {first}" in refused.err, words
        assert "--home second`" in refused.err and "--move`" in refused.err
    folders.hw(second, "validate").good()
    assert folders.pids(first) == runs

    up = folders.hw(second, "up", ".", "--home", "second", "--wait").good()
    assert "second (platform: web) is up" in up.err
    try:
        assert folders.pids(second).keys() == {"blog"} and folders.pids(first) == runs
        listed = folders.hw(folders.here.root, "ls", "--json").good().json["platforms"]
        assert [(entry["name"], entry["folder"], entry["state"]) for entry in listed] == [
            ("second", str(second), "running"),
            ("web", str(first), "running"),
        ]
        assert folders.hw(folders.here.root, "ps").code == 2
        for words in (("ps",), ("restart", "blog"), ("logs",), ("down",)):
            assert "did you mean second?" in folders.hw(first, "--home", "secnd", *words).err, words
        assert folders.pids(folders.here.root, "--home", "web") == runs
    finally:
        assert "the platform second (platform: web) in" in folders.hw(second, "down").good().err
    assert folders.pids(folders.here.root) == runs, "the only one that runs is meant"

    moved = folders.hw(second, "up", ".", "--move", "--wait").good()
    assert "remove" in moved.err and folders.pids(second).keys() == {"blog"}
    assert folders.hw(first, "up", ".", "-d").code == 2
    assert "and the platform web" in folders.hw(folders.here.root, "down").good().err, "the only one that ran"


def test_up_follows_a_symlink_to_the_newest_release(folders: Folders) -> None:
    """Every way of starting the newest release works, whichever was used before."""
    root = folders.here.root
    for number in "123":
        release = folders.make(f"releases/{number}", command="./app.sh")
        (release / "app.sh").write_text(f"#!/bin/sh\necho release {number}\nexec sleep 86400\n")
        (release / "app.sh").chmod(0o755)
    current = root / "current"

    def told() -> str:
        return folders.hw(root, "logs", "app", "--raw", "-n1").good().out

    for number, (folder, path) in {"1": (current, "."), "2": (current, "."), "3": (root, "current")}.items():
        current.unlink(missing_ok=True)
        current.symlink_to(f"releases/{number}")
        folders.hw(folder, "up", path, "--wait").good()
        wait_for(lambda text=f"release {number}\n": told() == text, "the newest release")  # ready, and prints soon
        runs = folders.pids(root)
        folders.hw(folder, "up", path, "--wait").good()
        folders.hw(root / "releases" / number, "up", ".", "--wait").good()
        assert folders.pids(root) == runs, "the same release by any name is no change"
    current.unlink()
    current.symlink_to("releases/1")
    assert "now resolves to a different directory" in folders.hw(current, "restart", "app").good().err
    wait_for(lambda: told() == "release 1\n", "the first release")


def test_commands_next_to_a_configuration_file_never_target_another_platform(folders: Folders) -> None:
    first, saved = folders.make("first"), folders.make("saved")
    folders.hw(first, "up", ".", "--wait").good()
    for text in ('\ufeffplatform: other\ntasks: {t: {command: ["true"]}}\n', '{"platform": "other"}', "tasks: {}\n"):
        (saved / "platform.yaml").write_text(text)
        for words in (("ps",), ("stop", "--all"), ("up", "-d") if "other" not in text else ("logs",)):
            assert folders.hw(saved, *words).code != 0, (text, words)
    assert folders.hw(saved, "down").code == 2
    assert folders.pids(first)["app"]


def test_renaming_a_running_platform_requires_the_move_option(folders: Folders) -> None:
    """Commands refuse to start or address a second platform."""
    folder = folders.make("site")
    folders.hw(folder, "up", ".", "--wait").good()
    runs, file = folders.pids(folder), folder / "platform.yaml"
    file.write_text(file.read_text().replace("platform: web", "platform: shop"))
    for words in (("up", ".", "-d"), ("up", "-d"), ("ps",), ("apply",), ("down",)):
        refused = folders.hw(folder, *words)
        assert refused.code == 2 and "web is still running" in refused.err and "--move`" in refused.err, words
    folders.hw(folder, "validate").good()
    folders.hw(folder, "up", ".", "--move", "--wait").good()
    assert folders.pids(folder) == runs
    (listed,) = folders.hw(folder, "ls", "--json").good().json["platforms"]
    assert (listed["name"], listed["platform"], listed["state"]) == ("web", "shop", "running")
