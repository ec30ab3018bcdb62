"""Loading a release's `app.yaml`: the resulting units, and validation errors."""

from pathlib import Path

import pytest

from headworks.config import Checks, RunFacts, expand_unit
from headworks.config.deployed_app import LoadedApp, PlatformContext, app_name, load_app, with_content
from headworks.config.reading.diagnostics import ConfigError, errors_of
from headworks.errors import Error
from headworks.home import watched_path
from headworks.migrations.app_files import StoredFiles
from headworks.model.cluster.placement import Needs
from headworks.model.digests import run_digest
from headworks.model.scheduling.triggers import File
from headworks.model.specs import PlatformSpec, TopicSpec, UnitSpec

PLATFORM = PlatformSpec(
    "plant", {"main/db": UnitSpec("main", "db", "service", ("db",), "/srv")}, {"streams": "embedded"},
    {"site": "north", "other": "${env:NOT_SET}"}, "/srv/plant", topics={"orders": TopicSpec("orders", origin="x:1")},
)  # fmt: skip
APP = """
version: 2
app: shop
release: 1.4
build: [[python3, build.py, "${site}"]]
shared: [shop.db, uploads/]
vars: {port: 8080}
services:
  api:
    command: [python3, api.py, "${data_dir}/shop.db", "${port}"]
    env: {SITE: "${site}", TEXT: "${file:motto.txt}", PLACE: "${app_dir}/x"}
    env_file: api.env
    depends_on: [main/db]
  feed: {command: [./feed], directory: bin}
tasks:
  load:
    command: [python3, load.py]
    trigger: {data: {topic: orders}}
"""


def place(home: Path, name: str = "1.4", text: str = APP) -> Path:
    folder = home / "modules/shop/version" / name
    (folder / "bin").mkdir(parents=True)
    (folder / "app.yaml").write_text(text)
    (folder / "api.env").write_text("A=1\n")
    (folder / "motto.txt").write_text("onward")
    (folder / "bin/feed").touch(0o755)
    return folder


def load(home: Path, text: str = APP, checks: Checks | None = None) -> LoadedApp:
    return load_app(place(home, text=text), PlatformContext(PLATFORM, str(home)), checks or Checks())


def test_specs_do_not_name_the_home(tmp_path: Path) -> None:
    loaded = load(tmp_path, checks=Checks(machine=True, home=str(tmp_path)))
    api, feed = loaded.spec.units["shop/api"], loaded.spec.units["shop/feed"]
    assert list(loaded.spec.units) == ["shop/api", "shop/feed", "shop/load"]
    assert api.command == ("python3", "api.py", "${data_dir}/shop.db", "8080")
    assert api.directory == "${version_dir}" and feed.directory == "${version_dir}/bin"
    assert api.env["SITE"] == "north" and api.env["PLACE"] == "${version_dir}/x"
    assert api.origin == "modules/shop/version/1.4/app.yaml:9"
    assert str(tmp_path) not in str(loaded.spec)
    assert loaded.settings.release == "1.4" and loaded.settings.build == [["python3", "build.py", "north"]]
    assert loaded.files == ("app.yaml",) and not loaded.spec.topics


def test_file_triggers_resolve_the_data_directory(tmp_path: Path) -> None:
    loaded = load(tmp_path, APP.replace("{data: {topic: orders}}", '{file: {path: "${data_dir}/in/*.csv"}}'))
    (trigger,) = loaded.spec.units["shop/load"].triggers
    assert isinstance(trigger, File) and trigger.folder == "modules/shop/data/in/"
    assert watched_path(tmp_path, trigger.folder) == f"{tmp_path}/modules/shop/data/in/"


def test_a_run_gets_the_directories_of_its_release(tmp_path: Path) -> None:
    spec = with_content(load(tmp_path).spec, "1.4", lambda files: "digest")
    facts = RunFacts(home=str(tmp_path), run="shop/api#1", now=0.0, interpreter_dir="/python", path="/usr/bin:/bin")
    launch = expand_unit(spec.units["shop/api"], facts)
    release = f"{tmp_path}/modules/shop/version/1.4"
    assert launch.directory == release and launch.argv[2] == f"{tmp_path}/modules/shop/data/shop.db"
    assert launch.env["PLACE"] == f"{release}/x" and launch.env["TEXT"] == "onward" and launch.env["A"] == "1"
    assert launch.env["PATH"].startswith(f"{release}/.venv/bin:") and launch.env["PATH"].endswith(
        ":/python:/usr/bin:/bin"
    )
    assert launch.env["HEADWORKS_VERSION"] == "1.4"


def test_a_new_release_changes_only_modified_units(tmp_path: Path) -> None:
    text = APP.replace("${data_dir}/shop.db", "${version}")
    old, new = (with_content(load(tmp_path / name, text).spec, name, lambda files: "same") for name in ("1.4", "1.5"))
    same = {name: run_digest(old.units[name]) == run_digest(new.units[name]) for name in old.units}
    assert same == {"shop/api": False, "shop/feed": True, "shop/load": True}  # api receives its release
    changed = with_content(load(tmp_path / "1.6", text).spec, "1.6", lambda files: "changed")
    assert run_digest(changed.units["shop/feed"]) != run_digest(new.units["shop/feed"])


@pytest.mark.parametrize(
    ("old", "new", "told"),
    [
        ("release: 1.4", "release: a/b", "app.yaml:4:10: invalid release name `a/b`"),
        ("[shop.db, ", "[/shop.db, ", "app.yaml:6:10: `/shop.db` is not inside the release directory"),
        ("uploads/]", "../x]", "app.yaml:6:19: `../x` is not inside the release directory"),
        ("{port: 8080}", "{port: 8080, data_dir: x}", "`data_dir` is a built-in variable"),
        ('"${site}"]]', '"${sight}"]]', "app.yaml:5:30: undefined variable `sight`"),
        ("[main/db]", "[main/dbs]", "unknown unit `main/dbs`"),
        ("build: [[python3, build.py", "build: [python3, [build.py", "app.yaml:5:9: a command must be a list"),
        ("version: 2", "version: 2\nconsole: true", "unknown key `console` in an app file"),
        ("version: 2", "version: 2\ninclude: more.yaml", "this file declares an app other than `shop`"),
        ("version: 2", "version: 2\ninclude: ../outside.yaml", "this file is outside the release"),
    ],
)
def test_invalid_app_files_are_rejected(tmp_path: Path, old: str, new: str, told: str) -> None:
    folder = place(tmp_path, text=APP.replace(old, new))
    (folder / "more.yaml").write_text("app: other\n")
    (folder.parent / "outside.yaml").write_text("vars: {a: b}\n")
    with pytest.raises(ConfigError) as raised:
        load_app(folder, PlatformContext(PLATFORM, str(tmp_path)), Checks())
    assert told in raised.value.render().replace(f"{folder}/", "")


@pytest.mark.parametrize(
    ("files", "told"),
    [
        ({}, "cannot deploy here: it has no app.yaml (create the file"),
        ({"platform.yaml": "platform: x"}, "it has no app.yaml (use `hw up` to run a platform.yaml"),
        ({"app.yaml": "services: {}"}, "app.yaml has no `app:` key"),
        ({"app.yaml": "```yaml\napp: shop\n```"}, "cannot deploy here: app.yaml:1: "),
        ({"app.yaml": "version: 2\n\tkeep: 3\napp: shop"}, "cannot deploy here: app.yaml:2: "),
        ({"app.yaml": "app: main"}, "invalid app name `main`"),
        ({"app.yaml": "app: headworks"}, "invalid app name `headworks`"),
        ({"app.yaml": "app: ../x"}, "invalid app name `../x`"),
    ],
)
def test_a_directory_without_an_app_is_refused(tmp_path: Path, files: dict[str, str], told: str) -> None:
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    with pytest.raises(Error) as raised:
        app_name(tmp_path, "here")
    assert told in str(raised.value)


def test_an_included_app_may_have_the_keys_for_deployments(tmp_path: Path) -> None:
    from headworks.config import load as load_platform

    (tmp_path / "platform.yaml").write_text("platform: x\ninclude: app.yaml\n")
    text = "app: shop\nrelease: 1.4\nbuild: [[make]]\nshared: a\nkeep: 5\nservices: {a: {command: [sleep, 9]}}\n"
    (tmp_path / "app.yaml").write_text(text)
    assert list(load_platform(tmp_path).spec.units) == ["shop/a"]


PLACED = """
app: shop
classes: {big: {needs: {memory: 2GB, cpus: 0.5}, node: any}}
services:
  api: {command: [sleep, "1"], class: big, instances: 3}
  agent: {command: [sleep, "1"], node: every}
  plc: {command: [sleep, "1"], node: [edge-1, "${site}"]}
  writer: {command: [sleep, "1"], node: {site: "${site}", rack: 12}, exclusive: true}
  keeper: {command: [sleep, "1"], class: big, exclusive: true, lease: 1m}
  plain: {command: [sleep, "1"]}
"""


def test_units_declare_their_placement(tmp_path: Path) -> None:
    (tmp_path / "app.yaml").write_text(PLACED)
    loaded = load_app(tmp_path, PlatformContext(PLATFORM, str(tmp_path)), Checks()).spec.units
    assert {unit.name: str(unit.node) for unit in loaded.values()} == {
        "api": "any", "agent": "every", "plc": "edge-1 north", "writer": "{site: north, rack: 12}", "keeper": "any",
        "plain": "None",
    }  # fmt: skip
    assert loaded["shop/api"].needs == Needs(2_000_000_000, 0.5) and loaded["shop/agent"].needs is None
    leases = {unit.name: unit.lease_s for unit in loaded.values() if unit.exclusive}
    assert leases == {"writer": 6.0, "keeper": 60.0}
    assert len(loaded["shop/api"].instance_names()) == 3, "on a platform of one node all run here"


def test_an_included_app_stays_on_this_machine(tmp_path: Path) -> None:
    from headworks.config import load as load_platform

    (tmp_path / "platform.yaml").write_text("platform: x\nvars: {site: north}\ninclude: app.yaml\n")
    (tmp_path / "app.yaml").write_text(PLACED)
    units = load_platform(tmp_path).spec.units.values()
    assert {(unit_spec.node, unit_spec.needs, unit_spec.exclusive, unit_spec.lease_s) for unit_spec in units} == {
        (None, None, False, 0.0)
    }


def test_units_inherit_upgrade_sequence_and_tests_from_classes(tmp_path: Path) -> None:
    """The example of murmur: two processes of a class, each with a sequence of its own."""
    (tmp_path / "app.yaml").write_text("""
app: murmur
classes:
  ems:
    command: [sleep, "1"]
    upgrade: {sequence: 1, restart: false, smoke: [{tcp: 8080}]}
services:
  ems-1: {class: ems, upgrade: {sequence: 2}}
  ems-2: {class: ems}
""")
    loaded = load_app(tmp_path, PlatformContext(PLATFORM, str(tmp_path)), Checks()).spec.units
    upgrades = [loaded[f"murmur/ems-{number}"].upgrade for number in (1, 2)]
    assert [(upgrade.sequence, upgrade.restart, len(upgrade.smoke)) for upgrade in upgrades if upgrade] == [
        (2, False, 1),
        (1, False, 1),
    ]


@pytest.mark.parametrize(
    ("shared", "problem"),
    [
        ("[public/, public/uploads/]", "`public/uploads/` is inside `public/`, which is already shared"),
        ("[public/uploads, public]", "`public/uploads` is inside `public`, which is already shared"),
        ("[db, db/]", "`db/` is listed twice"),
    ],
)
def test_shared_paths_cannot_be_nested(tmp_path: Path, shared: str, problem: str) -> None:
    """The inner symlink would replace the data of all releases."""
    (tmp_path / "app.yaml").write_text(f"app: shop\nshared: {shared}\n")
    with pytest.raises(ConfigError) as raised:
        load_app(tmp_path, PlatformContext(PLATFORM, str(tmp_path)), Checks())
    assert [error.message for error in raised.value.errors] == [problem]


def test_paths_with_a_common_prefix_can_be_shared(tmp_path: Path) -> None:
    (tmp_path / "app.yaml").write_text("app: shop\nshared: [public, public-old/, shop.db, shop.db-wal]\n")
    assert load_app(tmp_path, PlatformContext(PLATFORM, str(tmp_path)), Checks()).settings.shared


@pytest.mark.parametrize("key", ["build: {}", "test: {}", "services:\n  api:\n    command: [api]\n    test: {}"])
def test_one_command_needs_no_outer_list(tmp_path: Path, key: str) -> None:
    def read(name: str, value: str) -> object:
        app = load(tmp_path / name, f"version: 2\napp: shop\n{key.format(value)}\n")
        return app.settings.build, app.settings.test, app.tests

    assert read("flat", "[pytest, -q]") == read("nested", "[[pytest, -q]]") != read("two", "[[pytest], [-q]]")
    for name, value in (("text", "pytest -q"), ("texts", "[pytest -q, ruff check]")):
        with pytest.raises(ConfigError) as caught:
            read(name, value)
        assert errors_of(caught.value)[0].hint == "[pytest, -q]"


def shared_app(web: str, worker: str, *more: str) -> str:
    services = f"services: {{web: {{command: [web], {web}}}, worker: {{command: [work], {worker}}}}}"
    return "\n".join(["app: shop", "shared: [uploads/]", services, *more])


@pytest.mark.parametrize(
    ("web", "worker"),
    [("node: every", ""), ("node: any", ""), ("node: {role: web}", ""), ("node: a", "node: b"), ("", "node: b")],
)
def test_shared_files_are_not_divided_among_nodes_unless_the_app_says_so(tmp_path: Path, web: str, worker: str) -> None:
    with pytest.raises(ConfigError) as error:
        load(tmp_path / "refused", shared_app(web, worker))
    (problem,) = error.value.errors
    assert "separate copy of the shared `uploads/`" in problem.message and "per_node_files: true" in problem.hint
    assert load(tmp_path / "confirmed", shared_app(web, worker, "per_node_files: true")).settings.per_node_files
    stored = PlatformContext(PLATFORM, str(tmp_path), migration=StoredFiles())
    assert load_app(place(tmp_path, text=shared_app(web, worker)), stored, Checks()).settings.shared == ["uploads/"]


@pytest.mark.parametrize(("web", "worker"), [("", ""), ("node: a", "node: a"), ("", "node: local")])
def test_a_stage_elsewhere_that_uses_no_shared_file_is_accepted(tmp_path: Path, web: str, worker: str) -> None:
    stage = "stages: {copy: {from: orders, to: %s, node: every}}"
    assert "shop/copy" in load(tmp_path, shared_app(web, worker, stage % "copies")).spec.units
    with pytest.raises(ConfigError):
        load(tmp_path / "other", shared_app(web, worker, stage % "'sqlite:uploads/orders.db?table=orders'"))
