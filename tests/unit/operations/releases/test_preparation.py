"""Building a release from a source without a platform: the files, their location and the build environment."""

import os
import sys
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

import pytest

from headworks.config.deployed_app import PlatformContext
from headworks.errors import Denied, Error
from headworks.host.releases.build_records import read_notes
from headworks.host.releases.folders import AppFolder
from headworks.model.specs import PlatformSpec
from headworks.operations.listener import Listener
from headworks.operations.releases.preparation import CompleteRelease, Source, prepare
from support.archives import Item, tree, write_tar

APP = """
app: shop
build: [[sh, -c, 'env > env; mkdir -p .venv/bin; ln -s /bin/sleep .venv/bin/serve']]
test: [[sh, -c, 'echo of the tests > shop.db; cat text']]
shared: [shop.db, uploads/]
keep: 5
services: {api: {command: [serve]}}
"""


class Place:
    """A home without a platform, and its registered releases."""

    def __init__(self, root: Path) -> None:
        self.home, self.source = root / "home", root / "shop"
        self.home.mkdir()
        self.known: dict[str, str] = {}
        self.steps: list[str] = []
        self.output: list[str] = []
        self.write("text", "hello\n")
        self.write("shop.db", "of the developer")
        self.write("app.yaml", APP)

    def write(self, name: str, text: str) -> None:
        self.source.mkdir(exist_ok=True)
        (self.source / name).write_text(text)

    def prepare(self, **how: object) -> CompleteRelease:
        """Prepare and register a release."""
        source = replace(Source(self.source, "shop", "1.4"), **how)  # type: ignore[arg-type]
        around = PlatformContext(PlatformSpec("plant", {}), str(self.home))
        prepared = prepare(source, around, self._known, Listener(self._show))
        if prepared.folder is not None:
            prepared.folder.complete()
        self.known[prepared.release.name] = prepared.release.digest
        return prepared

    def _show(self, text: str, colour: str) -> None:
        (self.output if colour == "dim" else self.steps).append(text.removeprefix("  "))

    def _known(self, app: str) -> Mapping[str, str]:
        return self.known if app == "shop" else {}

    @property
    def left(self) -> set[str]:
        return {path.name for path in self.home.glob("modules/*") if path.name != "shop"} | {
            path.name for path in self.home.glob("modules/shop/version/*")
        }


@pytest.fixture
def place(tmp_path: Path) -> Place:
    return Place(tmp_path)


def test_a_release_is_built_tested_and_linked(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("GIT_DIR", "VIRTUAL_ENV", "PYTHONPATH", "HEADWORKS_TOKEN", "PIP_INDEX_URL"):
        monkeypatch.setenv(name, "x")
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")
    result = place.prepare()
    folder = place.home / "modules/shop/version/1.4"
    contents = tree(folder)
    assert contents["shop.db"] == "-> ../../data/shop.db" and contents["uploads"] == "-> ../../data/uploads"
    assert (place.home / "modules/shop/data/uploads").is_dir() and not (folder / "shop.db").exists()
    env = dict(line.split("=", 1) for line in contents["env"].splitlines() if "=" in line)
    assert env["HEADWORKS_VERSION"] == "1.4" and env["PIP_INDEX_URL"] == "x" and env["PWD"] == str(folder)
    assert not {"GIT_DIR", "VIRTUAL_ENV", "PYTHONPATH", "HEADWORKS_TOKEN"} & env.keys()
    assert env["PATH"].startswith(f"{folder}/.venv/bin:")
    assert sys.prefix == sys.base_prefix or str(Path(sys.executable).parent) not in env["PATH"].split(":")
    assert "hello" in place.output and [step.rpartition(" in ")[0] for step in place.steps] == [
        "shop 1.4 built", "shop 1.4 tested",
    ]  # fmt: skip
    unit = result.release.spec.units["shop/api"]
    assert (unit.version, unit.directory, result.release.keep) == ("1.4", "${version_dir}", 5) and unit.content


def test_the_same_source_is_not_built_again(place: Place) -> None:
    first = place.prepare()
    place.write("shop.db", "changed by the developer")  # it is not part of the release
    second = place.prepare()
    assert second.folder is None and second == replace(first, folder=None) and place.left == {"1.4"}
    place.write("text", "goodbye\n")
    third = place.prepare()
    assert third.release.name == "1.4+2" and place.left == {"1.4", "1.4+2"}
    assert third.release.spec.units["shop/api"].content != first.release.spec.units["shop/api"].content
    assert place.prepare(label="1.5").release.name == "1.5"
    again = place.prepare(again=True)
    assert again.release.name == "1.4+3" and again.release.digest == third.release.digest
    assert again.release.spec.units["shop/api"].content != third.release.spec.units["shop/api"].content


@pytest.mark.parametrize(
    ("old", "new", "told"),
    [
        ("cat text", "cat text; exit 3", "cannot test shop 1.4: `sh -c 'echo of the tests"),
        ("[serve]", "[no-such]", "cannot use shop/app.yaml: 1 error"),  # known only after the build
        ("[[sh, -c, 'env", "[[no-such], [sh, -c, 'env",
         "cannot build shop 1.4: `no-such`: program `no-such` not found"),
        ("app: shop", "app: shop\nrelease: [1]", "cannot use shop/app.yaml: 1 error"),
        ("app: shop", "apps: shop", "cannot deploy shop: app.yaml has no `app:` key"),
    ],
)  # fmt: skip
def test_a_failed_preparation_leaves_no_files(place: Place, old: str, new: str, told: str) -> None:
    place.write("app.yaml", APP.replace(old, new))
    with pytest.raises(Error) as failed:
        place.prepare()
    assert told in failed.value.message and not place.left


def test_a_release_name_comes_from_its_label_or_is_generated(place: Place, tmp_path: Path) -> None:
    items = [Item("x/app.yaml", APP), Item("x/text", "packed\n")]
    archive = write_tar(tmp_path / "archive", items)
    assert place.prepare(path=archive, label="shop-2.0").release.name == "2.0"
    assert len(place.prepare(label="").release.name) == 10  # of its digest
    with pytest.raises(Error, match="cannot deploy shop: invalid release name `a b`"):
        place.prepare(label="a b")
    with pytest.raises(Error, match=r"as web: its app\.yaml declares `app: shop`"):
        place.prepare(app="web")


def test_preparing_a_release_in_the_home_of_another_user_is_denied(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 12345)
    with pytest.raises(Denied, match="this platform belongs to another user"):
        place.prepare()


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_builds_do_not_run_as_root_without_need(short_path: Path) -> None:
    workspace = Place(short_path)
    workspace.write("app.yaml", APP.replace("command: [serve]", "command: [serve], user: nobody"))
    with pytest.raises(Error, match=f"cannot build as user nobody: no permission to access {short_path}"):
        workspace.prepare()
    short_path.chmod(0o711)
    workspace.prepare()
    env = (workspace.home / "modules/shop/version/1.4/env").read_text()
    assert "USER=nobody\n" in env and (workspace.home / "modules/shop/data").owner() == "nobody"


POINTER = f"version https://git-lfs.github.com/spec/v1\noid sha256:{'0' * 64}\nsize 12345\n"


def test_lfs_pointers_are_rejected(place: Place) -> None:
    place.write("prices.csv", POINTER)
    with pytest.raises(Error, match=r"Git LFS files are missing \(prices.csv\)"):
        place.prepare()
    assert not place.left


def test_a_submodule_must_be_checked_out_or_optional(place: Place) -> None:
    declaration = '[submodule "theme"]\n\tpath = my theme\n\turl = ../theme\n'
    (place.source / "my theme").mkdir()
    place.write(".gitmodules", declaration)
    with pytest.raises(Error, match=r"submodules are missing \(my theme\)"):
        place.prepare()
    place.write(".gitmodules", f"{declaration}\tupdate = none\n")
    place.prepare(gitlinks=("my theme",))
    place.write(".gitmodules", declaration)
    place.write("my theme/style.css", "")
    assert place.prepare().release.name == "1.4+2"


@pytest.mark.parametrize("name", ["app.yaml", "text", ".venv/pyvenv.cfg"])
def test_a_release_with_an_emptied_file_is_not_reused(place: Place, name: str) -> None:
    first = place.prepare().release
    (place.home / "modules/shop/version/1.4" / name).write_text("")
    second = place.prepare().release
    assert second.name == "1.4+2" and any(f"because {name} is" in step for step in place.steps)
    assert second.spec.units["shop/api"].content != first.spec.units["shop/api"].content


def test_an_empty_file_that_the_build_creates_is_no_defect(place: Place) -> None:
    place.write("app.yaml", APP.replace("; ln -s", "; touch .venv/pyvenv.cfg; ln -s"))
    place.prepare()
    assert place.prepare().folder is None


def test_only_network_settings_without_credentials_are_recorded(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    variables = {"no_proxy": "localhost", "PIP_INDEX_URL": "http://ann:secret@localhost/", "NPM_TOKEN": "secret"}
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    place.prepare()
    assert read_notes(AppFolder(place.home, "shop"), "1.4").environment.keys() & variables.keys() == {"no_proxy"}
