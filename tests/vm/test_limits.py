"""Resource limits on a kernel with cgroup v2 controllers, for each way to run a platform."""

import re

import pytest

from headworks.home import Layout
from headworks.host.cgroups.delegation import holder_name
from support.vm import ROOT, Mode, Vm, VmPlatform, eventually

PORTS = {"service": 18101, "user": 18102, "root": 18103}
# `hog` waits for a line on a FIFO. Its pipeline would succeed if only `tail` were killed.
UNITS = """
alerts: {after: 1s}
services:
  web:
    command: [busybox, httpd, -f, -p, "127.0.0.1:PORT"]
    limits: {memory: 32MiB, cpus: 1.5, pids: 200}
  hog:
    command: [sh, -c, "read line < trigger; tail /dev/zero | cat"]
    limits: {memory: 20MB}
  busy:
    command: [sh, -c, "read line < spin; sh -c 'sleep 9 & sleep 9 & sleep 9'; while :; do :; done"]
    limits: {cpus: 0.02, pids: 3}
  slow-stop:
    command: [sh, -c, "trap 'echo stopped >> stops; exit' USR1; sleep infinity & wait"]
    stop: {signal: USR1, grace: 60s}
    limits: {pids: 10}
"""
SANDBOXED = """
exec > out/report
test -e /home || echo no-home
touch file || echo read-only
[ "$(grep -c : /proc/net/dev)" = 1 ] && echo offline
"""


@pytest.fixture(scope="module", params=PORTS)
def platform(vm: Vm, request: pytest.FixtureRequest) -> VmPlatform:
    mode: Mode = request.param
    platform = vm.platform(f"limits-{mode}", mode)
    vm.run(f"cd {platform.directory}; mkfifo -m 666 trigger spin; mkdir -m 777 out; echo hello > index.html")
    vm.write(f"{platform.directory}/convert.sh", SANDBOXED)
    sandbox = re.findall(r"```yaml\n(tasks:.*?)```", (ROOT / "docs/programs/resources.md").read_text(), re.DOTALL)[0]
    sandbox += "    trigger: on-start\n    limits: {memory: 20MB}\n"
    platform.up(UNITS.replace("PORT", str(PORTS[mode])) + sandbox)
    if mode != "root":
        vm.after_reboot.append(lambda: check_after_reboot(platform))
    return platform


def check_after_reboot(platform: VmPlatform) -> None:
    eventually(lambda: serves(platform), "the web server")
    exhaust_memory(platform)
    assert platform.vm.run(f"cat {platform.directory}/stops") == "stopped\n", "systemd bypassed the ordered shutdown"


def serves(platform: VmPlatform) -> bool:
    return platform.vm.run(f"curl -sS http://127.0.0.1:{PORTS[platform.mode]}") == "hello\n"


def cgroup_of(vm: Vm, pid: int) -> str:
    return "/sys/fs/cgroup" + vm.run(f"cat /proc/{pid}/cgroup").strip().removeprefix("0::")


def why(platform: VmPlatform, name: str) -> str:
    return "\n".join(platform.get(f"/v1/why/{name}?brief=1")["because"])


def metric(platform: VmPlatform, name: str, unit: str) -> float:
    (value,) = re.findall(rf'headworks_unit_{name}{{unit="main/{unit}".* (\S+)', platform.text("/metrics"))
    return float(value)


def exhaust_memory(platform: VmPlatform) -> None:
    """Have `hog` killed, and check the explanation, the restart and the cleanup."""
    vm, before = platform.vm, platform.until("hog", "ready")
    group = cgroup_of(vm, before["pid"])
    vm.run(f"echo > {platform.directory}/trigger")
    eventually(lambda: platform.unit("hog")["run"] != before["run"], "the OOM kill")
    assert platform.until("hog", "ready")["oom_kills"] == before.get("oom_kills", 0) + 1
    assert "out of memory: exceeded its limit of 20.0 MB" in why(platform, "hog")
    eventually(lambda: vm.attempt(f"test -e {group}").returncode == 1, "the removal of the cgroup")


def test_a_memory_hog_is_killed_and_explained_while_its_neighbour_serves(platform: VmPlatform) -> None:
    web = platform.until("web", "ready")
    assert web["limits"] == {"memory_bytes": 32 << 20, "cpus": 1.5, "pids": 200}
    assert 0 < web["rss_bytes"] < 32 << 20 and web["cgroup"]["pids"] == 1
    exhaust_memory(platform)
    assert serves(platform) and platform.unit("web")["pid"] == web["pid"]
    assert metric(platform, "oom_kills_total", "hog") == 1
    eventually(lambda: "limits.memory:main/hog" in platform.text("/v1/alerts"), "the alert")


def test_throttling_and_denied_forks_are_reported(platform: VmPlatform) -> None:
    pid = platform.until("busy", "ready")["pid"]
    platform.vm.run(f"echo > {platform.directory}/spin")
    for key in ("pids", "cpus"):
        eventually(lambda key=key: f"limits.{key}:main/busy" in platform.text("/v1/alerts"), f"the {key} alert")
    explanation = why(platform, "busy")
    assert "`limits.cpus: 0.02`" in explanation and "`limits.pids: 3`" in explanation
    assert metric(platform, "cpu_throttled_seconds_total", "busy") > 0
    platform.vm.run(f"kill {pid}")


def test_the_guides_sandbox_hides_the_home_and_the_network(platform: VmPlatform) -> None:
    platform.until("convert", "done")
    assert platform.vm.run(f"cat {platform.directory}/out/report").split() == ["no-home", "read-only", "offline"]


def test_limits_survive_a_killed_boot_process(platform: VmPlatform) -> None:
    vm, web = platform.vm, platform.until("web", "ready")["pid"]

    def boot_pid() -> str:
        return vm.run(f"cat {platform.home}/{Layout.BOOT_PID}").split()[0]

    killed = boot_pid()
    vm.run(f"kill -9 {killed}; {platform.systemctl('daemon-reload')}")
    eventually(lambda: boot_pid() != killed, "the next boot process")
    assert platform.until("web", "ready")["pid"] == web
    limits = vm.run(f"cd {cgroup_of(vm, web)}; cat memory.max memory.swap.max cpu.max pids.max")
    assert limits.splitlines() == [str(32 << 20), "0", "150000 100000", "200"]
    exhaust_memory(platform)  # an adopted run
    if platform.mode == "root":  # it has no service, so it takes no part in the reboot
        platform.hw("down")
        state = f"systemctl show -P LoadState {holder_name(platform.home)}"
        eventually(lambda: vm.run(state) == "not-found\n", "the removal of the transient service")


def test_limits_are_rejected_without_permission_to_create_cgroups(vm: Vm) -> None:
    platform = vm.platform("limits-login", "login")
    platform.configure("services: {web: {command: [sleep, infinity], limits: {memory: 20MB}}}")
    result = vm.attempt(platform.command(f"up {platform.directory} -d"))
    assert result.returncode != 0
    assert "cannot enforce the limits of main/web" in result.stderr and "hw install-service" in result.stderr
