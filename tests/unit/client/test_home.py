"""How commands select a platform."""

import json
import os
from pathlib import Path

import pytest

from headworks.cli.commands.configuration import layers
from headworks.client.find_home import (
    check_platform,
    command,
    find_home,
    home_for,
    home_named,
    label,
    not_running,
    platform_name,
)
from headworks.errors import NotFound, Refused
from headworks.host.processes import pid_file_content

PLATFORM = "version: 2\nplatform: {}\n"


def make(folder: Path, *platforms: str, running: str = "") -> dict[str, str]:
    """Create homes in a separate directory. The running home has this process as its boot."""
    for name in platforms:
        boot = folder / ".headworks" / name / "runtime/boot"
        boot.mkdir(parents=True)
        if name == running:
            (boot / "pid").write_bytes(pid_file_content(os.getpid()))
    return {"HOME": str(folder)}


def site(folder: Path, platform: str = "web") -> Path:
    """A directory with a platform file."""
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "platform.yaml").write_text(PLATFORM.format(platform))
    return folder


def applied(env: dict[str, str], home: str, root: Path, **more: object) -> Path:
    """Record that the platform `web` in this home was applied from a directory."""
    runtime = Path(env["HOME"], ".headworks", home, "runtime")
    runtime.mkdir(parents=True, exist_ok=True)
    (runtime / "platform").write_text("web")
    about = {"digest": "d", "layers": [str(root / "platform.yaml")], "files": {}, **more}
    (runtime / "applied-files").write_text(json.dumps(about))
    return runtime.parent


def test_the_home_option_takes_precedence_over_the_environment(tmp_path: Path) -> None:
    env = {**make(tmp_path, "only"), "HEADWORKS_HOME": "/from/env"}
    site(tmp_path)
    assert find_home("/given", folder=tmp_path, env=env) == Path("/given")
    assert find_home(folder=tmp_path, env=env) == Path("/from/env")


def test_home_names_and_paths_are_distinguished(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    env = make(tmp_path, "chain")
    (tmp_path / "here/own/runtime").mkdir(parents=True)
    (tmp_path / "here/empty").mkdir()
    (tmp_path / "here/chain").mkdir()
    monkeypatch.chdir(tmp_path / "here")
    for word, home in (
        ("chain", ".headworks/chain"),  # not the local directory, which is no home
        ("new", ".headworks/new"),
        ("own", "here/own"),
        ("empty", "here/empty"),
        ("./chain", "here/chain"),
        ("new/one", "here/new/one"),
    ):
        assert find_home(word, env=env) == tmp_path / home, word
        assert find_home(env={**env, "HEADWORKS_HOME": word}) == tmp_path / home, word


def test_the_nearest_platform_file_selects_the_home(tmp_path: Path) -> None:
    (tmp_path / "site/deep").mkdir(parents=True)
    (tmp_path / "site/platform.yml").write_text('{"platform": "plant-7"}')
    env = make(tmp_path, "one", "two", running="one")
    assert find_home(folder=tmp_path / "site/deep", env=env) == tmp_path / ".headworks/plant-7"


def test_an_invalid_platform_file_does_not_fall_back_to_another_platform(tmp_path: Path) -> None:
    env = make(tmp_path, "other", running="other")
    for text in ("version: 2\n", "tasks: [\n", "platform: a b\n"):
        (tmp_path / "platform.yaml").write_text(text)
        with pytest.raises(Refused, match=r"platform\.yaml"):
            find_home(folder=tmp_path, env=env)


def test_the_default_is_the_only_running_or_else_the_only_existing_platform(tmp_path: Path) -> None:
    assert find_home(folder=tmp_path, env=make(tmp_path, "only")) == tmp_path / ".headworks/only"
    assert find_home(folder=tmp_path, env=make(tmp_path, "one", running="one")) == tmp_path / ".headworks/one"


def test_an_ambiguous_platform_choice_lists_the_candidates(tmp_path: Path) -> None:
    with pytest.raises(Refused) as error:
        find_home(folder=tmp_path, env=make(tmp_path, *(f"p{number}" for number in range(20))))
    assert error.value.exit_code == 2
    assert "p0  (stopped)" in error.value.hint and len(error.value.hint.splitlines()) == 10


def test_the_absence_of_any_platform_is_reported(tmp_path: Path) -> None:
    with pytest.raises(Refused, match="none exists yet"):
        find_home(folder=tmp_path, env={"HOME": str(tmp_path)})


def test_a_home_is_bound_to_the_directory_it_was_applied_from(tmp_path: Path) -> None:
    first, second, env = site(tmp_path / "first"), site(tmp_path / "second"), make(tmp_path)
    home = applied(env, "web", first)
    assert find_home(folder=first, env=env) == home
    with pytest.raises(Refused, match=f"belongs to {first}") as error:
        find_home(folder=second, env=env)
    assert "--home second`" in error.value.hint and "--move`" in error.value.hint
    assert home_for("web", second, env, move=True) == home
    beside = applied(env, "beside", second)
    assert find_home(folder=second, env=env) == beside and find_home(folder=first, env=env) == home


def test_a_deleted_or_renamed_directory_is_not_a_conflict(tmp_path: Path) -> None:
    old, env = site(tmp_path / "old"), make(tmp_path)
    home = applied(env, "web", old)
    (tmp_path / "link").symlink_to(old)
    assert find_home(folder=tmp_path / "link", env=env) == home
    old.rename(tmp_path / "new")
    assert find_home(folder=tmp_path / "new", env=env) == home


def test_releases_behind_a_symlink_count_as_one_directory(tmp_path: Path) -> None:
    """Also for a home of an older version, which stored the link's target."""
    for number in "12":
        site(tmp_path / "releases" / number)
    current, env = tmp_path / "current", make(tmp_path)
    current.symlink_to("releases/2")
    home = applied(env, "web", tmp_path / "releases/1")
    assert find_home(folder=current, env=env) == home
    applied(env, "web", current, folder=str(current), led_to=str(tmp_path / "releases/1"))
    assert find_home(folder=current, env=env) == home


def run(home: Path) -> None:
    """Register this process as the boot of a home."""
    (home / "runtime/boot").mkdir(exist_ok=True)
    (home / "runtime/boot/pid").write_bytes(pid_file_content(os.getpid()))


def test_renaming_a_running_platform_does_not_start_a_second_platform(tmp_path: Path) -> None:
    folder, env = site(tmp_path / "site"), make(tmp_path)
    home = applied(env, "web", folder)
    run(home)
    site(folder, "shop")
    with pytest.raises(Refused, match="was previously named web, and web is still running") as error:
        find_home(folder=folder, env=env)
    for way in ("--move` renames web", "`hw --home web down`", "--home shop` starts shop alongside it"):
        assert way in error.value.hint
    assert home_for("shop", folder, env, move=True) == home
    check_platform(home, "shop", move=True)
    for name, move in (("shop", False), ("other", True)):
        with pytest.raises(Refused, match="this is the home of the platform web"):
            check_platform(home, name, move=move)
    (home / "runtime/platform").write_text("shop")  # as the platform does when it gets the new name
    assert find_home(folder=folder, env=env) == home


def test_a_new_server_is_renamed_without_move(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder, env = site(tmp_path / "site", "plant"), make(tmp_path)
    home = applied(env, "service", folder)
    run(home)
    monkeypatch.setattr("headworks.client.find_home.SERVICE", home.rename(tmp_path / "service"))
    home = tmp_path / "service"
    with pytest.raises(Refused) as error:
        home_for("plant", folder, env)
    assert "renames web and" in error.value.hint
    (home / "runtime/platform").write_text("headworks")
    assert home_for("plant", folder, env) == home
    check_platform(home, "plant")


def test_the_former_name_conflicts_only_while_it_is_running(tmp_path: Path) -> None:
    folder, env = site(tmp_path / "site"), make(tmp_path)
    home = applied(env, "web", folder)
    site(folder, "shop")
    assert find_home(folder=folder, env=env) == tmp_path / ".headworks/shop", "it does not run"
    run(home)
    (folder / "platform.yaml").rename(folder / "first.yaml")
    applied(env, "web", folder, layers=[str(folder / "first.yaml")])
    (folder / "first.yaml").write_text(PLATFORM.format("web"))
    site(folder, "shop")
    assert find_home(folder=folder, env=env) == tmp_path / ".headworks/shop", "two files of a folder are two platforms"


def test_a_running_former_name_conflicts_even_if_the_new_name_was_used_before(tmp_path: Path) -> None:
    folder, env = site(tmp_path / "site"), make(tmp_path)
    run(applied(env, "web", folder))
    shop = applied(env, "shop", folder)
    (shop / "runtime/platform").write_text("shop")
    site(folder, "shop")
    with pytest.raises(Refused, match="web is still running") as error:
        find_home(folder=folder, env=env)
    assert "--move" not in error.value.hint, "there are two histories"
    run(shop)
    assert find_home(folder=folder, env=env) == shop, "both run, so that was asked for"


def test_a_misspelt_name_is_not_reported_as_a_stopped_platform(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    env = make(tmp_path, "plant", "shop")
    monkeypatch.chdir(site(tmp_path / "site", "new"))
    for name, message, hint in (
        ("plnt", "no such platform", "did you mean plant? `hw ls` lists your platforms"),
        ("other-name", "no such platform", "`hw ls` lists your platforms"),
        ("new", "it was never started", "start it with `hw up`"),
        ("shop", "it is not running", "start it with `hw --home shop up`"),
    ):
        error = not_running(home_named(name, env), env)
        assert (error.message, error.hint) == (f"cannot reach the platform {name}: {message}", hint)
        assert error.exit_code == 69
    assert f"none exists in {tmp_path}/elsewhere" in not_running(tmp_path / "elsewhere", env).message


def test_a_second_platform_is_identified_by_its_home_name(tmp_path: Path) -> None:
    folder, env = site(tmp_path / "site"), make(tmp_path)
    home, trial = applied(env, "web", folder), applied(env, "trial", folder)
    assert [label(home_path, env) for home_path in (home, trial)] == ["web", "trial (platform: web)"]
    own = applied(env, "../elsewhere", folder)
    assert label(own, env) == "web", "it has no name of its own"


def test_suggested_commands_select_the_platform_from_the_current_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder, env = site(tmp_path / "site"), make(tmp_path)
    home, trial = applied(env, "web", folder), applied(env, "trial", folder)
    monkeypatch.chdir(folder)
    assert [command(home_path, env) for home_path in (home, trial)] == ["hw", "hw --home trial"]


def test_the_platform_name_is_read_from_the_file(tmp_path: Path) -> None:
    assert platform_name(site(tmp_path) / "platform.yaml") == "web"
    assert platform_name(tmp_path / "nowhere.yaml") is None


def test_a_missing_file_error_names_the_file_of_the_running_platform(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    env = make(tmp_path, "web", running="web")
    monkeypatch.setenv("HOME", env["HOME"])
    monkeypatch.chdir(tmp_path)
    with pytest.raises(NotFound) as unapplied:
        layers(None, ())
    assert unapplied.value.hint == "specify a file or directory"
    applied(env, "web", site(tmp_path / "plant"))
    with pytest.raises(NotFound) as error:
        layers(None, ())
    assert error.value.hint == "specify a file or directory; the running platform uses plant/platform.yaml"
