"""Drift in real system settings, and a node that cloud-init installs and joins."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from headworks.host.cgroups.delegation import holder_name
from support.vm import HW, ROOT, TREE, Vm, VmPlatform, eventually
from support.waiting import wait_for

DESCRIPTION_FILE = "/etc/drift-test/deploy.py"
DESCRIPTION = """
from pyinfra.operations import apt, server, systemd

server.hostname(name="hostname", hostname="box")
apt.packages(name="packages", packages=["curl"])
server.sysctl(name="sysctl", key="fs.lease-break-time", value=46)
server.mount(name="mount", path="/mnt/drift-test", device="drift-test", fs_type="tmpfs")
systemd.service(name="service", service="drift-test.service", running=True)
"""
UNDO_REPAIR = """
sysctl fs.lease-break-time=45
umount /mnt/drift-test || :
systemctl stop drift-test || :
"""
# Local files are the only datasource. The other modules would replace the machine's users and SSH host keys.
CLOUD_CONFIG_FILE = "/etc/cloud/cloud.cfg.d/99-test2-join.cfg"
CLOUD_CONFIG = """
datasource_list: [NoCloud]
preserve_hostname: true
cloud_init_modules: [write-files]
cloud_config_modules: [runcmd]
cloud_final_modules: [scripts-user]
"""
SEED = "/var/lib/cloud/seed/nocloud"
UNINSTALL = f"""
for unit in nginx-headworks.service headworks.service {holder_name("/var/lib/headworks")}; do
    if [ -e /etc/systemd/system/$unit ]; then systemctl stop $unit; fi
    rm -f /etc/systemd/system/$unit /etc/systemd/system/*.wants/$unit
done
userdel --force headworks || :
rm -rf --one-file-system /opt/headworks /var/lib/headworks /usr/local/bin/hw /var/lib/cloud/* {CLOUD_CONFIG_FILE}
"""


@pytest.fixture(scope="module")
def platform(vm: Vm) -> VmPlatform:
    platform = vm.platform("machines")
    vm.cleanups.callback(vm.run, UNDO_REPAIR)
    vm.write(DESCRIPTION_FILE, DESCRIPTION)
    vm.write("/run/systemd/system/drift-test.service", "[Service]\nExecStart=/bin/sleep infinity\n")
    vm.run(f"mkdir -p /mnt/drift-test\n{UNDO_REPAIR}")
    platform.up(f"tasks:\n  machine: {{use: machine, vars: {{file: {DESCRIPTION_FILE}, every: 24h}}, nice: 0}}\n")
    return platform


def test_drift_is_reported_and_repaired(vm: Vm, platform: VmPlatform) -> None:
    platform.until("machine", "failed")
    explanation = platform.text("/v1/why/machine")
    for expected in ("drift: sysctl", "drift: mount", "drift: service", "drift in 3 of 5 operations"):
        assert expected in explanation
    assert vm.run("sysctl -n fs.lease-break-time") == "45\n"

    assert "no drift in 5 operations" in vm.run(f"sudo {HW} machine repair {DESCRIPTION_FILE}")
    assert vm.run("mountpoint -q /mnt/drift-test; systemctl is-active drift-test; sysctl -n fs.lease-break-time") == (
        "active\n46\n"
    )
    assert "no drift" in platform.hw("run machine")


def test_a_node_joins_from_the_generated_user_data(vm: Vm, platform: VmPlatform, tmp_path: Path) -> None:
    setup = f"{TREE}/setup"
    subprocess.run(
        [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", tmp_path / "wheels"], cwd=ROOT, check=True
    )
    vm.copy(tmp_path / "wheels", ROOT / "boot.sh", to=setup)
    vm.run(f"""
        cd /opt/venv/lib/python3*/site-packages
        for package in *.dist-info; do
            find /srv/wheels/ -iname "${{package%.dist-info}}-*.whl" -exec ln -f -t {setup}/wheels {{}} +
        done
    """)
    vm.run(UNINSTALL)
    vm.cleanups.callback(vm.run, UNINSTALL)
    vm.write(CLOUD_CONFIG_FILE, CLOUD_CONFIG)
    vm.write(f"{SEED}/meta-data", "instance-id: join-test\ndsmode: local\n")
    user_data = platform.hw(f"node invite --node first --address 10.0.2.15:18401 --cloud-init --setup {setup}")
    vm.write(f"{SEED}/user-data", f"{user_data.rstrip()} --containers\n")  # an option for boot.sh
    vm.run(
        f"cloud-init schema --config-file {SEED}/user-data; cloud-init init --local; cloud-init modules --mode config"
    )
    vm.run("systemd-run --collect --unit join-test cloud-init modules --mode final")
    wait_for(lambda: vm.attempt("sleep 5; systemctl is-active join-test").returncode, "cloud-init", timeout_s=1800)
    errors = json.loads(vm.run("cat /run/cloud-init/result.json"))["v1"]["errors"]
    assert not errors, vm.run("tail -n 40 /var/log/cloud-init-output.log")

    def check_membership() -> None:
        eventually(lambda: [node["state"] for node in platform.get("/v1/nodes")["nodes"]] == ["up", "up"], "two nodes")
        (node,) = eventually(lambda: platform.get("/v1/inventory?node=box")["nodes"], "the new node's inventory")
        assert node["capabilities"]["limits.memory"]["available"]
        assert node["capabilities"]["images"]["available"]
        assert ("vda", "/") in [(disk["name"], disk["mountpoint"]) for disk in node["disks"]]
        assert "10.0.2.15/24" in node["interfaces"][0]["addresses"]

    check_membership()
    vm.after_reboot.append(check_membership)

    # The node reports its capabilities, so it is assigned a unit with limits.
    app = "app: shop\nservices:\n  api: {command: [sleep, 1d], node: box, limits: {memory: 20MB}}\n"
    vm.write(f"{platform.directory}/shop/app.yaml", app)
    platform.hw(f"deploy {platform.directory}/shop")
    usage = platform.get("/v1/usage/shop/api@box")
    assert 0 < usage["current"]["rss_bytes"] < usage["limits"]["memory_bytes"] == 20 * 10**6
