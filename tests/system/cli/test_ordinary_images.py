"""An image that listens on port 80, chowns its `VOLUME` and switches users. The tests build on each other."""

import shutil
from collections.abc import Iterator

import pytest

from support.container_machine import REGISTRY, ContainerMachine, container_machine, is_available
from support.waiting import wait_for

pytestmark = pytest.mark.alone  # its mount namespace would keep the volumes of other tests in use
SERVE = "chown 472:473 /www; chmod 700 /www; exec httpd -f -p 80 -u 472:473 -h /www"
RECIPE = """
ports: {port: 18202}
service: {command: [busybox, httpd, -f, -p, "127.0.0.1:${port}"], ready: {tcp: "${port}"}}
binding: {FILES_URL: "http://127.0.0.1:${port}"}
"""
# The host's /usr stands in for an image with kcat, curl and Python.
PLATFORM = f"""
version: 2
platform: plant
backup: {{to: ROOT/repository, every: 36500d, keep_for: 36500d, drill_every: 0}}
topics: {{orders: {{}}}}
services:
  files: {{use: ./files}}
  wiki:
    image: {REGISTRY}/web
    port: 80
    proxy: 8000
    data: true
    mounts: {{/data: "${{data_dir}}", /usr: /usr, /lib: /lib, /lib64: /lib64}}
    bind: [files]
    ready: {{http: "http://localhost/index.html"}}
    devices: ["/dev/zero:/dev/sensor"]
    shm_size: 8MiB
    stop: {{grace: 1s}}
  other:
    image: {REGISTRY}/web
    port: "8001:80"
    user: app
    command: [sh, -c, "sleep 1; exec httpd -f -p $PORT -h /www"]
    ready: {{tcp: 80}}
    health: {{http: /, timeout: 30s}}
"""
APP = f"app: shop\nservices:\n  web: {{image: {REGISTRY}/shop, port: 80, proxy: 8002, upgrade: {{healthy_for: 0s}}}}"
FILL = """
mkdir /data/db; echo kept > /www/page; ln -s page /www/link
python3 -c "import sqlite3; sqlite3.connect(\\"/data/db/sqlite\\").executescript(\\"create table t as select 7\\")"
chown -hR 999:65534 /data /www/link; chmod 700 /data /data/db; touch -d 2020-01-01 /data/db/old; chown 5:6 /data/db/old
"""
SHOW = """
stat -c "%n %u:%g %a" /data /data/db /data/db/* /www/link; ls -A /data; cat /www/link
python3 -c "import sqlite3; print(*sqlite3.connect(\\"/data/db/sqlite\\").execute(\\"select * from t\\"))"
"""


@pytest.fixture(scope="module")
def machine() -> Iterator[ContainerMachine]:
    if not (is_available() and shutil.which("kcat") and shutil.which("restic")):
        pytest.skip("needs root, namespaces and podman")
    with container_machine() as machine:
        machine.push("web", "v1", Cmd=["sh", "-ec", SERVE], Volumes={"/www": {}})
        machine.write("plant/files/recipe.yaml", RECIPE)
        machine.write("plant/files/index.html", "bound")
        machine.write("plant/platform.yaml", PLATFORM.replace("ROOT", str(machine.root)))
        machine.run("hw up plant --wait")
        yield machine


def in_wiki(machine: ContainerMachine, script: str) -> str:
    return machine.run(f"hw exec wiki -- sh -ec '{script}'")


def test_two_containers_serve_their_volumes_on_port_80(machine: ContainerMachine) -> None:
    assert machine.run("curl -sSf 127.0.0.1:8000 127.0.0.1:8001") == "v1v1"
    assert "refuses connections" not in machine.attempt("hw doctor").stdout
    assert in_wiki(machine, "stat -c %t:%T /dev/sensor; echo $(($(stat -f -c %b*%S /dev/shm)))") == f"1:5\n{8 << 20}\n"


def test_a_private_network_reaches_bindings_topics_and_the_unit_api(machine: ContainerMachine) -> None:
    script = """
    curl -sSf $FILES_URL http://host.containers.internal:8001 http://127.0.0.1
    echo order | kcat -b $HEADWORKS_BOOTSTRAP -P -t orders; kcat -b $HEADWORKS_BOOTSTRAP -C -t orders -qc 1
    curl -sSfo /dev/null --unix-socket $HEADWORKS_SOCKET -H "Authorization: Bearer $HEADWORKS_TOKEN" http://hw/v1/values
    curl -s 127.0.0.1:8001 || echo private
    """
    assert in_wiki(machine, script) == "boundv1v1order\nprivate\n"


def test_a_container_is_not_ready_while_only_podman_runs(machine: ContainerMachine) -> None:
    unit = f"{{image: {REGISTRY}/web, directory: /absent, ready: {{alive: 10ms}}, upgrade: {{healthy_for: 0s}}}}"
    machine.write("broken/app.yaml", f"app: broken\nservices:\n  web: {unit}")
    result = machine.attempt("hw deploy broken")
    assert result.returncode and "/absent" in result.stdout + result.stderr
    assert "stayed up" not in machine.run("hw events --json")


def test_an_app_is_updated_behind_the_proxy(machine: ContainerMachine) -> None:
    machine.write("shop/app.yaml", APP)
    for version in ("v1", "v2"):
        machine.push("shop", version, Cmd=["sh", "-ec", SERVE])
        assert machine.run("hw deploy shop >&2; curl -sSf 127.0.0.1:8002") == version
    machine.push("shop", "v3", Cmd=["sh", "-ec", SERVE], Volumes={"/www": {}})
    assert "add `data: true`" in machine.attempt("hw deploy shop").stderr
    machine.run("hw app rm shop")


def test_backups_keep_volumes_and_subordinate_owners(machine: ContainerMachine) -> None:
    in_wiki(machine, FILL)
    before = in_wiki(machine, SHOW)
    assert "/data/db/sqlite 999:65534" in before and before.endswith("kept\n(7,)\n")
    machine.run("hw backup; hw backup --kit > kit; hw backup plant.tar")
    for source, first_id in (("plant.tar", 800000), ("kit", 900000)):
        machine.run("hw down")
        shutil.rmtree(machine.root / "home")
        (machine.root / "ids").write_text(f"tester:{first_id}:65536\n")  # as on another machine
        machine.run(f"rm -rf $XDG_RUNTIME_DIR/*; hw restore {source}; hw up -d")
        assert wait_for(lambda: machine.run("curl -sSf 127.0.0.1:8000/link"), "the restored volume") == "kept\n"
        assert in_wiki(machine, SHOW) == before
