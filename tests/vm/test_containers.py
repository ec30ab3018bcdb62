"""Rootless containers under a system service, from a registry in the guest. The tests build on each other."""

import base64
import json
import shlex
from collections.abc import Iterator

import pytest

from headworks.home import Layout
from headworks.host.cgroups.delegation import runtime_name
from support.images import build_image, push_command, registry_config
from support.vm import Vm, VmPlatform, eventually

IMAGE, WORK = "127.0.0.1:18200/web:latest", "/var/tmp/example-containers"
REGISTRY = "test-containers-registry"
SERVE = ["sh", "-c", "exec httpd -f -p 127.0.0.1:$PORT -h /www"]
RECIPE = """
ports: {port: 18202}
service: {command: [busybox, httpd, -f, -p, "127.0.0.1:${port}"], ready: {tcp: "${port}", within: 10m}}
binding: {FILES_URL: "http://127.0.0.1:${port}"}
"""
UNITS = """
services:
  files: {use: ./files}
  mirror:
    image: IMAGE
    command:
      [sh, -c, 'busybox wget -qO /dev/shm/index.html "$FILES_URL" && exec httpd -f -p 127.0.0.1:18203 -h /dev/shm']
    bind: [files]
    ready: {tcp: 18203, within: 10m}
  stubborn:
    image: IMAGE
    command: [sh, -c, "trap '' TERM; trap 'echo reloaded' HUP; touch /data/up; while :; do sleep 18299 & wait; done"]
    data: true
    mounts: {/data: "${data_dir}/files", /config: {source: ., read_only: true}}
    env: {TOKEN: "${secret:token}", LINES: "a\\nb", HOME: /elsewhere}
    ready: {exec: [test, -e, /data/up], timeout: 2m, every: 10s, within: 10m}
    reload: HUP
    stop: {grace: 2s}
tasks:
  report:
    image: IMAGE
    trigger: on-start
    user: root
    directory: /www
    limits: {nofile: 500}
    entrypoint: [sh, -c]
    command: ['echo "uid $(id -u), $(cat index.html), $(ulimit -n) files"; exit 7']
  hog: {image: IMAGE, command: [tail, /dev/zero], limits: {memory: 80MB}}
""".replace("IMAGE", json.dumps(IMAGE))
APP = f"""
app: shop
services:
  web:
    image: {IMAGE}
    proxy: 18201
    ready: {{http: /, timeout: 30s, within: 10m}}
    upgrade: {{healthy_for: 1s, deadline: 15m}}
"""
DATABASE = f"""
app: db
services:
  server:
    image: {IMAGE}
    command: [cat]
    stdin: fifo
    data: {{directory: server, dump: [cat, /www/index.html], load: [cat]}}
    mounts: {{/data: "${{data_dir}}/server"}}
    ready: {{exec: [id], timeout: 2m, within: 10m}}
    stop: {{command: [sh, -c, "touch /data/stopped; kill 1"], grace: 2m}}
    upgrade: {{healthy_for: 1s, deadline: 15m}}
"""
# The host's Python stands in for an image with an sd_notify client.
NOTIFIER = f"""
app: notifier
services:
  client:
    image: {IMAGE}
    command: [/usr/bin/python3, -S, /client.py]
    mounts: {{/usr: /usr, /lib: /lib, /lib64: /lib64, /client.py: client.py}}
    ready: {{notify: 10m}}
    stop: {{grace: 2m}}
    upgrade: {{healthy_for: 1s, deadline: 15m}}
"""
CLIENT = """
import os, signal, socket
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
socket.socket(socket.AF_UNIX).connect(os.environ["HEADWORKS_SOCKET"])
socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b"READY=1", os.environ["NOTIFY_SOCKET"])
signal.sigwait([signal.SIGTERM])
print("stopped", "twice" if signal.sigtimedwait([signal.SIGTERM], 2) else "once")
"""


@pytest.fixture(scope="module")
def platform(vm: Vm, tmp_path_factory: pytest.TempPathFactory) -> Iterator[VmPlatform]:
    layouts, busybox = tmp_path_factory.mktemp("images"), base64.b64decode(vm.run("base64 /bin/busybox"))
    for version in ("v1", "v2"):
        build_image(layouts / version, version, busybox, User="app", Cmd=SERVE)
    vm.copy(*layouts.iterdir(), to=WORK)
    vm.write(f"{WORK}/registry.yaml", registry_config(f"{WORK}/registry", 18200))
    vm.run(f"systemd-run --collect --unit={REGISTRY} docker-registry serve {WORK}/registry.yaml")
    try:
        platform = vm.platform("containers")
        push(vm, "v1")
        vm.run(platform.command("secret set token"), "hunter2-secret")
        vm.write(f"{platform.directory}/files/recipe.yaml", RECIPE)
        vm.write(f"{platform.directory}/files/index.html", "bound")
        platform.up(UNITS)
        yield platform
    finally:
        vm.run(f"systemctl stop {REGISTRY} || :; rm -r {WORK}")


def push(vm: Vm, version: str) -> None:
    eventually(lambda: vm.run("curl -sSf http://127.0.0.1:18200/v2/"), "the registry")
    vm.run(shlex.join(push_command(f"{WORK}/{version}", IMAGE)))


def page(platform: VmPlatform) -> str:
    return platform.vm.run("curl -sSf http://127.0.0.1:18201")


def logs(platform: VmPlatform, name: str) -> list[str]:
    return [line["text"] for line in platform.get(f"/v1/logs?name={name}")["lines"]]


def processes(platform: VmPlatform, pattern: str) -> list[str]:
    return platform.vm.attempt(f"pgrep -a -u {platform.name} -f {shlex.quote(pattern)}").stdout.splitlines()


def containers(platform: VmPlatform) -> str:
    return platform.vm.run(f"cat {platform.home}/{Layout.CONTAINERS}/storage/overlay-containers/*containers.json")


def test_a_task_reports_its_output_and_exit_status(platform: VmPlatform) -> None:
    platform.until("report", "failed")
    assert logs(platform, "report") == ["uid 0, v1, 500 files"]
    assert "status 7" in platform.text("/v1/why/report?brief=1").replace("exit 7", "status 7")


def test_a_container_uses_a_binding_and_passes_a_tcp_check(platform: VmPlatform) -> None:
    platform.until("mirror", "ready")
    assert platform.vm.run("curl -sSf http://127.0.0.1:18203") == "bound"


def test_containers_support_environment_mounts_exec_and_reload(platform: VmPlatform) -> None:
    vm = platform.vm
    platform.until("stubborn", "ready")
    script = 'echo "$(id -u) $TOKEN $LINES $HOME $HEADWORKS_UNIT $(cat)"; touch /config/file || exit 3'
    result = vm.attempt(platform.command(f"exec stubborn -- sh -c {shlex.quote(script)}"), "input")
    assert (result.returncode, result.stdout) == (3, "472 hunter2-secret a\nb /elsewhere stubborn input\n"), result
    assert not processes(platform, "hunter2")
    assert vm.run(f"stat -c %U {platform.home}/volumes/main/stubborn/files/up") == f"{platform.name}\n"
    platform.hw("reload stubborn")
    eventually(lambda: "reloaded" in logs(platform, "stubborn"), "the reload")


def test_no_container_survives_a_kill_or_a_stop(platform: VmPlatform) -> None:
    before, old = platform.until("stubborn", "ready"), processes(platform, "18299")
    platform.vm.run(f"kill -9 {before['pid']}")
    eventually(lambda: platform.unit("stubborn")["run"] != before["run"], "the restart")
    platform.until("stubborn", "ready")
    assert old and set(old).isdisjoint(processes(platform, "18299"))
    platform.hw("stop stubborn")
    assert not processes(platform, "18299")
    assert "container is not running" in platform.vm.attempt(platform.command("exec stubborn -- id")).stderr
    eventually(lambda: "stubborn" not in containers(platform), "the cleanup")


def test_the_memory_limit_applies(platform: VmPlatform) -> None:
    assert platform.vm.attempt(platform.command("run hog")).returncode != 0
    assert "exceeded its limit of 80.0 MB" in platform.text("/v1/why/hog?brief=1")
    eventually(lambda: "main.hog" not in containers(platform), "the cleanup")


def test_an_app_notifies_stops_gracefully_and_is_removed(platform: VmPlatform) -> None:
    platform.vm.write(f"{WORK}/notifier/app.yaml", NOTIFIER)
    platform.vm.write(f"{WORK}/notifier/client.py", CLIENT)
    platform.hw(f"deploy {WORK}/notifier")
    platform.hw("app rm notifier")
    eventually(lambda: "notifier" not in containers(platform), "the cleanup")
    assert "stopped once" in platform.hw("logs notifier/client")
    assert not processes(platform, "client.py")


def test_stdin_and_the_dump_and_stop_commands_reach_the_container(platform: VmPlatform) -> None:
    vm, backup = platform.vm, f"/home/{platform.name}/backup.tar.gz"
    vm.write(f"{WORK}/db/app.yaml", DATABASE)
    platform.hw(f"deploy {WORK}/db")
    vm.run(f"echo hello > {platform.home}/{Layout.UNITS}/db/server/0/stdio/stdin")
    eventually(lambda: logs(platform, "db/server") == ["hello"], "the echo")
    platform.hw(f"backup {backup}")
    assert vm.run(f"tar -xOf {backup} --wildcards '*/server.dump'") == "v1"
    platform.hw("app rm db")
    eventually(lambda: "db.server" not in containers(platform), "the cleanup")
    assert vm.run(f"ls {platform.home}/{Layout.APPS}/db/data/server") == "stopped\n"


def test_a_moved_tag_is_deployed_behind_the_proxy(platform: VmPlatform) -> None:
    platform.vm.write(f"{WORK}/shop/app.yaml", APP)
    for version in ("v1", "v2"):
        push(platform.vm, version)
        platform.hw(f"deploy {WORK}/shop")
        assert page(platform) == version


def test_no_process_survives_a_shutdown_without_the_system_process(platform: VmPlatform) -> None:
    pid = platform.vm.run(f"cat {platform.home}/{Layout.SYSTEM_FOLDER}/pid").split()[0]
    platform.hw("debug system hold")
    platform.vm.attempt(f"kill -9 {pid}")  # it may have obeyed the hold already
    platform.hw("down")
    assert not processes(platform, "podman|conmon|catatonit|httpd")


def test_a_restored_home_pulls_the_pinned_images(platform: VmPlatform) -> None:
    vm, home = platform.vm, platform.home
    push(vm, "v1")
    vm.run(f"rm -r {home}/{Layout.CONTAINERS} /run/{runtime_name(home)}/*; systemctl start {platform.service}")
    assert eventually(lambda: page(platform), "the web server") == "v2"


def test_a_rollback_needs_no_registry(platform: VmPlatform) -> None:
    vm = platform.vm
    vm.run(f"systemctl stop {REGISTRY}")
    assert f"cannot pull {IMAGE}" in vm.attempt(platform.command(f"deploy {WORK}/shop")).stderr
    assert page(platform) == "v2"
    platform.hw("rollback shop")
    assert page(platform) == "v1"
    vm.after_reboot.append(lambda: eventually(lambda: page(platform) == "v1", "the container"))
