"""The expansion of recipes and bindings, and the choices that a home pins."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest

from headworks.config import Checks, ConfigError, Loaded, plan
from headworks.config.recipes import recipe
from headworks.config.recipes.provisioning import provision
from headworks.config.run_environment import RunFacts, expand_unit
from headworks.model.recipes.provisions import ACCOUNT_NAME_MAX, Client
from headworks.system.runs.spawn_request import Installation, expand
from headworks.system.stage.history import StageHistory, stage_home
from support.config import loaded_from
from support.ports import free_port

RECIPE = """
programs: {commands: [sleep]}
vars: {size: 1, pool: false}
ports: {port: 7000}
service: {command: [sleep, "${size}"], env: {ADMIN: "${admin_password}", DATA: "${data_dir}"}, data: true, nice: 1}
accounts: [sleep, "0"]
binding: {URL: &url "redis://${username}:${password}@127.0.0.1:${port}/0"}
address: *url
when:
  pool:
    ports: {pool_port: 7000}
    services: {pool: {command: [sleep, "9"], depends_on: ["${service}"], env: {ACCOUNTS: ""}}}
    binding: {URL: "pool:${pool_port}"}
"""
DB = "services:\n  db: {use: ./kv}\n"


def load(root: Path, text: str, source: str = RECIPE, /, **checks: bool) -> Loaded:
    for name in ("kv", "home"):
        (root / name).mkdir(exist_ok=True)
    (root / "kv/recipe.yaml").write_text(source)
    return loaded_from(root, f"platform: p\n{text}", Checks(home=str(root / "home"), **checks))


def test_the_unit_overrides_its_class_and_the_recipe(tmp_path: Path) -> None:
    text = "env: {X: y}\nclasses: {low: {nice: 5}}\nservices: {db: {use: ./kv, class: low, vars: {size: 2}}}"
    units = load(tmp_path, text).spec.units
    assert (units["main/db"].command, units["main/db"].nice) == (("sleep", "2"), 5)
    assert units["main/db"].env == {"ADMIN": "${secret:db.admin.password}", "DATA": "${home}/volumes/main/db"}
    assert units["main/db-accounts"].env == units["main/db"].env | {"ACCOUNTS": ""}
    assert not any((tmp_path / "home").iterdir())


def test_a_new_client_reruns_the_accounts_task_and_leaves_the_server_alone(tmp_path: Path) -> None:
    old, new = (load(tmp_path, DB + more).spec for more in ("", "tasks: {job: {command: [x], bind: {db: OLD_}}}"))
    assert new.units["main/job"].env == {"OLD_URL": "redis://main.job:${secret:db.main.job.password}@127.0.0.1:7000/0"}
    steps = {change.unit: change.step for change in plan(old, new).changes}
    assert steps == {"main/db": "none", "main/db-accounts": "run", "main/job": "create"}
    assert ("bindings changed",) in [change.why for change in plan(old, new).changes]


def test_an_option_adds_a_companion_that_clients_wait_for(tmp_path: Path) -> None:
    units = load(tmp_path, "services: {db: {use: ./kv, vars: {pool: true}}, api: {command: [x], bind: db}}").spec.units
    assert units["main/api"].env == {"URL": "pool:7001"}
    assert units["main/api"].depends_on.keys() == {"main/db", "main/db-pool", "main/db-accounts"}
    assert units["main/db-pool"].depends_on == {"main/db": "ready"}
    assert units["main/db-pool"].env["ACCOUNTS"] == "main.api ${secret:db.main.api.password} main"


def test_a_recipe_can_be_a_scheduled_task(tmp_path: Path) -> None:
    source = 'vars: {every: 1h}\ntask: {command: [x], trigger: {every: "${every}"}}'
    loaded = load(tmp_path, "tasks: {check: {use: ./kv, vars: {every: 1m}}}", source)
    (task,) = loaded.spec.units.values()
    assert task.triggers[0].every_s == 60 and not loaded.provisioning.secrets


def test_an_engine_gets_its_own_account(tmp_path: Path) -> None:
    loaded = load(tmp_path, DB + "engines: {values: 'service:db'}")
    secret = "db.headworks.values.password"
    assert loaded.spec.engines["values"] == f"redis://headworks.values:${{secret:{secret}}}@127.0.0.1:7000/0"
    assert secret in loaded.spec.units["main/db-accounts"].env["ACCOUNTS"] and secret in loaded.provisioning.secrets


def test_a_port_is_chosen_once(tmp_path: Path) -> None:
    source = RECIPE.replace("7000", str(usual := free_port()))
    with socket.create_server(("127.0.0.1", usual)):
        first = load(tmp_path, DB, source, machine=True)
    assert first.spec.units["main/db"].provides.ports["port"] > usual
    provision(tmp_path / "home", first.provisioning)
    assert load(tmp_path, DB, source, machine=True).spec == first.spec


def test_only_shipped_recipes_stay_pinned(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recipe, "SHIPPED", tmp_path)
    text = DB + "  shipped: {use: kv}"
    provision(tmp_path / "home", load(tmp_path, text).provisioning)
    units = load(tmp_path, text, RECIPE.replace("nice: 1", "nice: 2")).spec.units
    assert (units["main/db"].nice, units["main/shipped"].nice) == (2, 1)
    (tmp_path / "home/volumes/main/shipped/data").mkdir(parents=True)
    with pytest.raises(ConfigError) as raised:
        load(tmp_path, "services: {shipped: {use: postgresql}}")
    assert "has data from the recipe `kv`" in raised.value.render()


def test_a_home_inaccessible_to_the_service_user_is_reported_to_root(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    with pytest.raises(ConfigError) as raised:
        load(tmp_path, DB, root=True)
    assert "`nobody`, who cannot enter" in raised.value.render()


def test_a_missing_pgbouncer_is_a_validation_error(tmp_path: Path) -> None:
    text = "platform: p\nservices: {db: {use: postgresql, vars: {pgbouncer: true, port: 1, pool_port: 2}}}"
    with pytest.raises(ConfigError) as raised:
        loaded_from(tmp_path, text, Checks(home=str(tmp_path), machine=True, path=""))
    assert "apt install pgbouncer" in raised.value.render()


@pytest.mark.parametrize(
    ("name", "client"), [("redis", "redis-cli"), ("valkey", "valkey-cli"), ("mosquitto", "mosquitto_pub")]
)
def test_clients_get_the_port_even_with_a_custom_path(tmp_path: Path, name: str, client: str) -> None:
    (tmp_path / client).write_text('#!/bin/sh\necho "$@"')
    (tmp_path / client).chmod(0o755)
    loaded = load(tmp_path, f"services: {{db: {{use: {name}, vars: {{port: 7}}, env: {{PATH: '{tmp_path}'}}}}}}")
    provision(tmp_path / "home", loaded.provisioning)
    env = expand_unit(loaded.spec.units["main/db"], RunFacts(str(tmp_path / "home"), "main/db#1", 0)).env
    assert subprocess.check_output([client, "x"], env=env) == b"-p 7 x\n"


def test_built_in_tasks_run_the_platforms_own_version(tmp_path: Path) -> None:
    """After `hw self-update`, the `hw` of a project's environment is older."""
    (older := tmp_path / "hw").touch(mode=0o755)
    loaded = load(tmp_path, f"backup: {{to: {tmp_path}/repository}}\ntasks: {{job: {{command: [hw, status]}}}}")
    provision(tmp_path / "home", loaded.provisioning)
    installation = Installation(str(tmp_path / "home"), b"secret", interpreter_dir=str(tmp_path))
    programs = {
        name: Path(expand(installation, loaded.spec, unit, f"{name}#1").executable)
        for name, unit in loaded.spec.units.items()
    }
    own = Path(sys.executable).with_name("hw")
    assert programs == {"main/backup": own, "main/backup-drill": own, "main/job": older}


@pytest.mark.parametrize(
    ("stage", "expected"),
    [
        ("{from: 'service:hub/plant/#', to: t}", True),
        ("{from: 'mqtt://127.0.0.1/plant/#', to: t, bind: hub}", False),
    ],
)
def test_a_stage_learns_whether_its_source_belongs_to_its_home(tmp_path: Path, stage: str, expected: bool) -> None:
    text = f"services: {{hub: {{use: mosquitto}}}}\ntopics: {{t: {{}}}}\nstages: {{read: {stage}}}"
    unit = load(tmp_path, text).spec.units["main/read"]
    assert stage_home(tmp_path / "home", StageHistory([]), "p", unit).has_own_source is expected


def test_long_account_names_stay_distinct() -> None:
    names = {Client("main/db", f"{'a' * 64}/{unit}", "").fill("<username>") for unit in "xy"}
    assert [len(name) for name in names] == [ACCOUNT_NAME_MAX] * 2


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("services: {db: {use: postgres}, api: {command: [x], bind: db}}", "unknown recipe `postgres`"),
        ("services: {db: {use: ./missing}}", "cannot find"),
        ("services: {db: {use: ./kv, vars: {sise: 1}}}", "no variable `sise`"),
        ("services: {db: {use: ./kv, vars: {port: true}}}", "not a port number"),
        ("services: {db: {use: ./kv, vars: {pool: 3}}}", "`true` or `false`"),
        ("services: {db: {use: ./kv, instances: 2}}", "one instance"),
        ("services: {db: {use: ./kv, vars: 3}}", "mapping"),
        ("services: {a: &a {use: ./kv, vars: {port: 1}}, b: *a}", "already used by `a`"),
        ("tasks: {db: {use: ./kv}}", "does not define a `task:`"),
        ("stages: {db: {use: ./kv}}", "only for the services and tasks"),
        (DB + "  db-accounts: {command: [x]}", "needs the name `db-accounts`"),
        (DB + "  api: {command: [x], bind: [bd]}", "`bd` is not a provisioned service"),
        (DB + "  api: {command: [x], bind: {db: a-}}", "not a valid prefix"),
        (DB + "  old: {use: ./kv}\n  api: {command: [x], bind: [db, old]}", "both set URL"),
        (DB + "engines: {values: 'service:bd'}", "`bd` is not a provisioned service"),
        ("topics: {t: {}}\nstages: {s: {from: t, to: 'service:bd?table=x'}}", "`bd` is not a provisioned service"),
        (DB + "engines: {store: 'service:db'}", "cannot refer to a provisioned service"),
        (DB + "engines: {streams: 'service:db'}", "cannot refer to a provisioned service"),
        ("secrets: {../x: generate}", "not a valid secret name"),
        ("services: {a: {command: [x], trigger: on-apply}}", "only for tasks"),
    ],
)
def test_invalid_declarations_give_one_error(tmp_path: Path, text: str, expected: str) -> None:
    with pytest.raises(ConfigError) as raised:
        load(tmp_path, text)
    assert [expected in error.message for error in raised.value.errors] == [True], raised.value.render()


def test_a_url_with_several_servers_has_no_host_field(tmp_path: Path) -> None:
    source = RECIPE.replace("127.0.0.1:${port}/0", "127.0.0.1:${port},127.0.0.1:1/0")
    client = DB + "  api: {command: [sleep, '1'], bind: [db], env: {X: '${db.%s}'}}\n"
    assert load(tmp_path, client % "database", source).spec.units["main/api"].env["X"] == "0"
    with pytest.raises(ConfigError) as refused:
        load(tmp_path, client % "host", source)
    assert "has no field `host`" in refused.value.errors[0].message


def test_several_members_need_the_hosted_store(tmp_path: Path) -> None:
    source, text = RECIPE + "replication: {store: true}\n", "services: {db: {use: ./kv, nodes: [%s]}}"
    assert load(tmp_path, text % "a", source, machine=True).provisioning.replicated["db"].store == ""
    with pytest.raises(ConfigError) as refused:
        load(tmp_path, text % "a, b", source, machine=True)
    assert "needs the cluster store on etcd" in refused.value.errors[0].message


def test_a_conversion_starts_from_the_node_with_the_data(tmp_path: Path) -> None:
    source, text = RECIPE + "replication: {converts: true}\n", "services: {db: {use: ./kv, nodes: [%s]}}"
    provision(tmp_path / "home", load(tmp_path, DB, source).provisioning)
    (tmp_path / "home/volumes/main/db/data").mkdir(parents=True)
    definition = load(tmp_path, text % "a, local", source).provisioning.replicated["db"]
    assert [member.node for member in definition.members if definition.is_origin(member)] == ["local"]
    with pytest.raises(ConfigError) as refused:
        load(tmp_path, text % "a, b", source)
    assert "has data on local" in refused.value.errors[0].message
