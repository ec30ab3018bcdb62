"""`sudo ./boot.sh` on machines with a disk, a network and a systemd of their own."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random

import pytest

from headworks.exit_codes import Exit
from headworks.host.cgroups.delegation import holder_name
from support.boot_sh import (
    EXTRAS,
    HOME,
    INSTALLATION,
    NAME,
    NGINX,
    SHOP,
    WEB,
    build_kit,
    listening,
    nodes,
    package,
    pair,
    preinstall,
    programs,
)
from support.debian_machines import PYTHON, Machine, debian_machines, plain_machine, remove_python, traffic
from support.debian_programs import fetched, unpacked
from support.sizes import FIRST_SEED, size
from support.systemd import PURGE_SERVERS
from support.tidy import ROOT
from support.waiting import wait_for
from support.wheels import package_index, tiny_wheel

MACHINES = size("BOOT_SH_MACHINES", 1)
WHOLE_S = 30.0  # longer than a run takes
UNIT = "version: 2\nplatform: headworks\nservices: {own: {command: [sleep, '86321']}}\n"
REPOSITORY = """
cd /opt/sources && rm -rf /etc/apt/sources.list.d/* /var/lib/apt/lists/*
for file in *.deb; do
    dpkg-deb --field $file
    printf 'Filename: %s\\nSize: %s\\nSHA256: %.64s\\n\\n' $file $(stat -c %s $file) "$(sha256sum $file)"
done > Packages
echo 'deb [trusted=yes] copy:/opt/sources ./' > /etc/apt/sources.list
"""


@pytest.fixture(scope="module")
def kit(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_kit(tmp_path_factory)


def added(machine: Machine) -> tuple[set[str], set[str]]:
    """The users, and the services that start with the machine."""
    here, there = (
        {line.partition(":")[0] for line in (root / "etc/passwd").open()} for root in (Path("/"), machine.root)
    )
    return there - here, set(os.listdir(machine.root / "etc/systemd/system/multi-user.target.wants"))


def packages(root: Path) -> set[str]:
    """Return the installed packages."""
    listed = ["dpkg-query", f"--admindir={root}/var/lib/dpkg", "-Wf", "${Package} ${db:Status-Status}\n"]
    lines = subprocess.run(listed, capture_output=True, text=True, check=True).stdout.splitlines()
    return {line.split()[0] for line in lines if line.endswith(" installed")}


def is_minimal(machine: Machine) -> None:
    """The machine has what docs/installation.md and docs/clusters/network.md list, and nothing else."""
    named = set(re.findall(r"`(.*?)`", re.findall(r"\| packages \|(.*?);", INSTALLATION)[0]))
    before, after = packages(Path("/")), packages(machine.root)
    assert named <= after and after - before <= named | {"nginx-common"}, "that one is a part of nginx"
    sockets = {line.split()[4] for line in machine.run("ss -Htuln").splitlines()}
    assert sockets == {"0.0.0.0:443", "[::]:443", "127.0.0.1:7443"}
    assert added(machine) == ({"headworks"}, {"headworks.service", "nginx-headworks.service"})
    running = machine.run("systemctl list-units --type=service --state=running --plain --no-legend")
    assert {line.split()[0] for line in running.splitlines()} == {*added(machine)[1], holder_name(f"/{HOME}")}


def interrupt(machine: Machine, word: str, file: str) -> None:
    """Kill the script, and all that it has started, as soon as it has made this file."""
    process = machine.start("/opt/kit/boot.sh", *word.split())
    wait_for(lambda: (machine.root / file).exists() or process.poll() is not None, file)
    os.killpg(process.pid, signal.SIGKILL)
    process.communicate()


@pytest.mark.slow
def test_a_standalone_server_becomes_an_edge_node(tmp_path: Path, kit: Path) -> None:
    with pair(tmp_path, kit) as (first, second):
        preinstall(kit, first, second)
        for process in [machine.start("/opt/kit/boot.sh") for machine in (first, second)]:
            _, errors = process.communicate()
            assert process.returncode == 0, errors
        join = "/opt/kit/boot.sh --join " + first.run("hw node invite --edge -o name 2>/dev/null").strip()
        assert "a different cluster" in second.run(join, code=Exit.CONFLICT)
        assert "node: joined" in second.run(f"hw node rm node2 && {join}")
        for command in (join, "/opt/kit/boot.sh"):
            assert "already joined" in second.run(command)
        assert "as the platform's user, headworks" in first.run("hw backup /etc/backup.tar.gz", code=1)


def test_two_machines_become_one_platform_through_one_port(tmp_path: Path, kit: Path) -> None:
    with pair(tmp_path, kit) as (first, second):
        with traffic(first) as seen:
            began = first.start("/opt/kit/boot.sh")
            interrupt(second, "--join x", "opt/headworks/env/bin/pip")
            output, errors = began.communicate()
            assert began.returncode == 0, errors
            line = output.splitlines()[-1].strip().removeprefix("sudo ")
            assert line.startswith("./boot.sh --join ")
            second.run(f"cd /opt/kit && {line} --label site=north")
            wait_for(lambda: nodes(first) == {"node1": "up", "node2": "up"}, "both nodes")
            assert nodes(second) == nodes(first)
        assert seen == {"tcp 443"}
        for machine in (first, second):
            is_minimal(machine)
        assert f"clients: {','.join(EXTRAS)}\n" in output
        assert json.loads(first.run("hw ps --json"))["units"] == [], "a new node runs nothing but the platform"

        again = first.run("/opt/kit/boot.sh") + second.run(f"cd /opt/kit && {line}")
        assert "installing" not in again and "--join" in again
        assert "already joined" in second.run("/opt/headworks/boot.sh"), "as after an upgrade of the machine"
        assert nodes(first) == {"node1": "up", "node2": "up"}

        assert "sudo hw" in first.run("setpriv --reuid=nobody --clear-groups hw ps", code=Exit.DENIED)
        a_service_that_all_reach(first, second)
        site = second.root / "srv/own"
        site.mkdir()
        (site / "platform.yaml").write_text(UNIT)
        second.run("cd /srv/own && hw up . -d")
        wait_for(lambda: "headworks" in second.run("stat -c %U /proc/$(pgrep -x -f 'sleep 86321')"), "the unit")
        for machine in (first, second):
            assert machine.run(f"find /{HOME} ! -user headworks") == "", "the platform cannot use files of root"
        the_port_of_another_web_server(second)
        the_platform_of_the_user_who_called_sudo(second)


def a_service_that_all_reach(first: Machine, second: Machine) -> None:
    """The service is reachable by name and port on both nodes; no request fails while its instances die."""
    folder = first.root / "etc/headworks"
    (folder / "platform.yaml").write_text(SHOP)
    (folder / "web.py").write_text(WEB)
    first.run("hw up /etc/headworks -d")
    by_name = f"curl -skf -m 20 --resolve {NAME}:443:%s https://{NAME}/"
    for machine in (first, second):
        for ask in ("curl -sf http://127.0.0.1:8080/", by_name % first.address, by_name % second.address):
            wait_for(lambda machine=machine, ask=ask: "shop" in machine.run(ask), ask)
    asking = second.start("sh", "-ec", f"for i in $(seq 30); do {by_name % first.address} > /dev/null; done")
    for _ in range(3):
        first.run(f"kill -9 {min(programs(first).values())}; sleep 0.2")
    asking.communicate()
    assert asking.returncode == 0, "a request failed"


def the_port_of_another_web_server(machine: Machine) -> None:
    """Another web server is left unchanged. With the suggested configuration, it also serves the node."""
    machine.run("systemctl disable --quiet --now nginx-headworks")
    begin = "load_module modules/ngx_stream_module.so; events {}"
    settings = machine.root / "etc/nginx/nginx.conf"
    settings.write_text(f"{begin} http {{ server {{ listen 443; }} }}")
    machine.run("ln -sfn /usr/lib/nginx/modules /usr/share/nginx/modules; nginx >/dev/null 2>&1")
    output = machine.run("hw install-nginx", code=Exit.UNMET)
    added = "\n".join(line.strip() for line in output.splitlines() if line.startswith("      "))
    assert re.search(r"it is in use by .*\(nginx\)", output)
    settings.write_text(f"{begin} {added}")
    machine.run("nginx -s reload")
    wait_for(lambda: "already" in machine.run("hw install-nginx"), "the way through the other server")
    assert nodes(machine) == {"node1": "up", "node2": "up"}


def the_platform_of_the_user_who_called_sudo(machine: Machine) -> None:
    """Root defaults to the sudo user's platform, and installs it as a service that runs as that user."""
    machine.run(f"systemctl disable --quiet --now headworks; mv /{HOME} /{HOME}.old")
    machine.run("useradd --create-home alice; sed s/headworks/plant/ /srv/own/platform.yaml > ~alice/platform.yaml")
    machine.run("su - alice -c 'hw up . -d'")
    machine.run("export SUDO_USER=alice; hw install-service && hw down && systemctl start headworks-plant")
    wait_for(lambda: machine.run("stat -c %U /proc/$(pgrep -x -f 'sleep 86321')") == "alice\n", "the service of alice")
    assert machine.run("find ~alice/.headworks ! -user alice") == ""


@pytest.mark.slow
def test_the_first_machine_installs_from_a_clone_and_provisions_the_next(tmp_path: Path, kit: Path) -> None:
    """A directory stands in for the package index, which lacks one of the clients."""
    with debian_machines(tmp_path) as (first, second):
        clone = first.root / "opt/clone"
        subprocess.run(["git", "clone", "--quiet", "--depth=1", f"file://{ROOT}", str(tmp_path / "clone")], check=True)
        shutil.copytree(tmp_path / "clone", clone, symlinks=True)
        shutil.copy(ROOT / "boot.sh", clone)
        shutil.copytree(kit / "debs", clone / "debs")
        package_index(tmp_path / "index", set(EXTRAS) - {"kafka"})
        tiny_wheel(tmp_path / "index", "click", "999", {})  # unusable, and not in the lock
        next(tmp_path.glob("index/python_etcd-*.whl")).unlink()  # it is published only as a source archive
        download = ["download", "-q", "--no-deps", "--use-pep517", "-c", "constraints.txt", "-d", tmp_path / "index"]
        packages = ["--no-binary=python-etcd", "python-etcd", "setuptools", "wheel"]
        subprocess.run([sys.executable, "-m", "pip", *download, *packages], cwd=ROOT, check=True)
        shutil.copytree(tmp_path / "index", first.root / "opt/index")
        command = "cd /opt/clone && PIP_NO_INDEX=1 PIP_FIND_LINKS=/opt/index ./boot.sh 2>/dev/null"
        assert "missing clients: kafka\n" in first.run(command)
        again = first.run(command)
        assert "installing" not in again
        unneeded = shutil.ignore_patterns("env", "installed")
        shutil.copytree(first.root / "opt/headworks", second.root / "opt/kit", ignore=unneeded)
        second.run("rm /opt/kit/wheels/python_etcd-*")
        output = second.run(f"cd /opt/kit && {again.splitlines()[-1].strip().removeprefix('sudo ')}")
        assert "missing clients: kafka patroni\n" in output
        wait_for(lambda: nodes(first) == {"node1": "up", "node2": "up"}, "both nodes")


@contextmanager
def bare(folder: Path) -> Iterator[Machine]:
    """A machine without package sources, and boot.sh with empty directories."""
    with plain_machine(folder) as machine:
        machine.run("rm -rf /etc/apt/sources.list /etc/apt/sources.list.d/* /var/lib/apt/lists/* /etc/pip.conf")
        machine.run("mkdir -p /opt/kit/debs /opt/kit/wheels")
        shutil.copy(ROOT / "boot.sh", machine.root / "opt/kit")
        yield machine


def versions(machine: Machine) -> set[str]:
    """The packages that are installed, also in part."""
    listed = machine.run("dpkg-query -Wf '${Package} ${Version} ${db:Status-Status}\\n'").splitlines()
    return {line for line in listed if not line.endswith(("not-installed", "config-files"))}


def installed_files(machine: Machine) -> str:
    """The paths that an installation would create. Some may already exist on the host, whose files are visible."""
    return machine.run("find /etc/systemd/system /opt -maxdepth 3 -name nginx.service -o -name headworks | sort")


def is_refused(machine: Machine, reason: str) -> None:
    before, files = versions(machine), installed_files(machine)
    output = machine.run("/opt/kit/boot.sh", code=1)
    assert versions(machine) == before
    assert "cannot install the packages nginx libnginx-mod-stream\n" in output and "hint: " in output
    assert reason in output, output
    assert installed_files(machine) == files


def test_incompatible_packages_change_nothing(tmp_path: Path) -> None:
    with bare(tmp_path) as machine:
        debs = machine.root / "opt/kit/debs"
        package(debs, "libnginx-mod-stream", Depends="nginx")
        package(debs, "nginx", Depends="libc6 (>= 99)")
        machine.run("mkdir -p /opt/checkout/src/headworks")  # as on a host that has the source there
        is_refused(machine, "nginx : Depends: libc6 (>= 99)")


def test_a_machine_without_a_usable_python_gets_one_message_and_no_change(tmp_path: Path) -> None:
    with bare(tmp_path) as machine:
        before = versions(machine), installed_files(machine), machine.run("cat /etc/passwd")

        def check_refusal(cause: str, variables: str = "") -> None:
            first, *hint = machine.run(f"{variables} /opt/kit/boot.sh", code=1).splitlines()
            assert first == f"boot.sh: cannot set up this machine: {cause}"
            assert all(line.startswith("  ") for line in hint)
            assert all(remedy in "".join(hint) for remedy in (".run --server", "python3.15-venv", "python install"))
            assert (versions(machine), installed_files(machine), machine.run("cat /etc/passwd")) == before

        python = Path(machine.run(f"realpath {PYTHON}").strip())
        machine.run(f"mkdir -pm 700 /srv/private; cp -a --parents {python} /srv/private")
        machine.run(f"ln -s {python.parents[1]}/lib /srv/private{python.parents[1]}")
        remove_python(machine)
        check_refusal("Python 3.15 or newer is not installed")
        check_refusal(f"other users cannot run /srv/private{python}", f"PYTHON=/srv/private{python}")


@pytest.mark.slow
def test_a_bare_machine_keeps_nothing_of_the_hosts_nginx(tmp_path: Path) -> None:
    with bare(tmp_path) as machine:
        before = versions(machine)
        shutil.copytree(fetched(*NGINX), machine.root / "opt/debs")
        machine.run("DEBIAN_FRONTEND=noninteractive dpkg -i /opt/debs/*.deb")
        machine.run("rm /lib/systemd/system/nginx.service")  # the units of the host are hidden
        machine.run(PURGE_SERVERS)
        assert versions(machine) == before
        is_refused(machine, "nginx")


@pytest.mark.slow
def test_rerunning_boot_sh_repairs_files_that_a_power_cut_emptied(tmp_path: Path, kit: Path) -> None:
    with pair(tmp_path, kit) as (machine, _):
        preinstall(kit, machine)
        machine.run("/opt/kit/boot.sh && systemctl stop headworks nginx-headworks")
        machine.run("truncate -s0 /etc/systemd/system/*headworks.service /etc/headworks/nginx.conf")
        assert machine.run("! hw doctor empty-files").count("is empty") == 3
        machine.run(f"find /opt/headworks /{HOME}/runtime/boot/modules -type f -exec truncate -s0 {{}} +")
        machine.run("systemctl daemon-reload && /opt/kit/boot.sh && hw doctor empty-files package-files boot-copy")
        is_minimal(machine)


@pytest.mark.slow
def test_packages_of_other_machines_and_broken_ones_change_nothing(tmp_path: Path) -> None:
    with bare(tmp_path) as machine:
        debs = machine.root / "opt/kit/debs"
        package(machine.root / "opt", "library", "1.0-1")
        machine.run("dpkg -i /opt/library_*.deb")
        package(debs, "library", "2.0-1")
        package(debs, "libnginx-mod-stream", Depends="nginx")
        cases = {
            "nginx_9.0-1_m68k.deb is not built for ": {"Architecture": "m68k"},
            "nginx : Depends: nginx-common": {"Depends": "nginx-common"},
            "it would replace library 1.0-1 with 2.0-1": {"Depends": "library (>= 2)"},
            "will be REMOVED:\n    library\n": {"Conflicts": "library"},
            "the port is taken": {"postinst": "echo the port is taken; exit 1"},
        }
        for reason, fields in cases.items():
            package(debs, "nginx", **fields)
            is_refused(machine, reason)
            machine.run("rm /opt/kit/debs/nginx_*")
        (debs / "nginx_9.0-1_all.deb").write_bytes(b"!<arch>\n")
        is_refused(machine, "nginx_9.0-1_all.deb is corrupt")


@pytest.mark.slow
def test_only_needed_packages_are_installed_also_after_a_kill(tmp_path: Path) -> None:
    with bare(tmp_path) as machine:
        debs = machine.root / "opt/kit/debs"
        for name in ("needed", "enough"):
            package(machine.root / "opt", name, "1.0-1")
            package(debs, name, "1.0-2")
        machine.run("dpkg -i /opt/*.deb")
        before = versions(machine)
        package(debs, "other")
        package(debs, "nginx", postinst="[ -e /begun ] || { touch /begun; sleep 600; }", Depends="needed (>= 1.0-2)")
        package(debs, "libnginx-mod-stream", Depends="nginx, enough")
        interrupt(machine, "", "begun")
        machine.run("for pid in $(pgrep -x dpkg); do kill -9 $pid; done")  # apt gives it a session of its own
        machine.run("dpkg --remove --force-depends nginx; dpkg --unpack /opt/kit/debs/libnginx-mod-stream_*")
        assert "has no compatible Headworks wheel" in machine.run("/opt/kit/boot.sh", code=1)
        new = {"needed 1.0-2 installed", "nginx 9.0-1 installed", "libnginx-mod-stream 9.0-1 installed"}
        assert versions(machine) ^ before == new | {"needed 1.0-1 installed"}
        assert machine.run("find /etc/systemd/system /opt/headworks -name nginx.service -o -name masked") == ""


@pytest.mark.slow
def test_nginx_stays_masked_if_the_administrator_has_masked_it(tmp_path: Path) -> None:
    with bare(tmp_path) as machine:
        for name in ("nginx", "libnginx-mod-stream"):
            package(machine.root / "opt/kit/debs", name)
        machine.run("systemctl mask nginx")
        for _ in ("installs the packages", "finds them"):
            assert "has no compatible Headworks wheel" in machine.run("/opt/kit/boot.sh", code=1)
            assert machine.run("readlink /etc/systemd/system/nginx.service").strip() == "/dev/null"


@pytest.mark.slow
def test_the_packages_that_the_manual_fetches_are_enough_without_internet(tmp_path: Path) -> None:
    fetched(*NGINX)  # skips where there are no package sources
    command = re.findall(r"^mkdir debs.*?download$", INSTALLATION, re.DOTALL | re.MULTILINE)[0]
    subprocess.run(["sh", "-ec", command], cwd=tmp_path, capture_output=True, check=True)
    (tmp_path / "disk").mkdir()
    with bare(tmp_path / "disk") as machine:
        shutil.copytree(tmp_path / "debs", machine.root / "opt/kit/debs", dirs_exist_ok=True)
        before = versions(machine)
        output = machine.run("/opt/kit/boot.sh", code=1)
        assert "\npackages: nginx" in output and "has no compatible Headworks wheel" in output, output
        assert before <= versions(machine)
        machine.run("apt-get check")


@pytest.mark.slow
def test_a_different_kind_of_machine_downloads_compatible_packages(tmp_path: Path, kit: Path) -> None:
    """Directories stand in for the package sources and the package index."""
    with debian_machines(tmp_path) as (machine, _):
        own, sources, index = (machine.root / "opt" / name for name in ("kit", "sources", "index"))
        shutil.copytree(kit, own)
        (own / "debs").rename(sources)
        package(own / "debs", "nginx", Depends="libc6 (>= 99)")
        machine.run(REPOSITORY)
        index.mkdir()
        tiny_wheel(index, "msgspec", "999", {})  # unusable, and not in the lock
        foreign = {"msgspec": "cp399-cp399-linux_x86_64", "fastavro": "cp311-abi3-linux_m68k", "kazoo": "py2-none-any"}
        for name, tag in foreign.items():
            wheel = next(own.glob(f"wheels/{name}-*"))
            if name != "kazoo":
                shutil.copy(wheel, index)
            wheel.rename(wheel.with_name("-".join([*wheel.name.split("-")[:2], f"{tag}.whl"])))
        output = machine.run("PIP_NO_INDEX=1 PIP_FIND_LINKS=/opt/index /opt/kit/boot.sh")
        assert "missing clients: zookeeper\n" in output and "-py2-none-any.whl is not built for Python" in output
        assert nodes(machine) == {"node1": "up"}
        kept = machine.root / "opt/headworks"
        assert set(os.listdir(kept / "debs")) == set(os.listdir(kit / "debs")), "the next machine gets what fits"
        assert set(os.listdir(kept / "wheels")) == {n for n in os.listdir(kit / "wheels") if not n.startswith("kazoo")}

        assert "installing" not in machine.run("cd /opt/headworks && rm installed && ./boot.sh >/dev/null && ./boot.sh")
        state = "find /opt/headworks -type f ! -name '*.pyc' -printf '%p %T@\\n' | sort"
        before = machine.run(state)
        next(own.glob("wheels/click-*")).write_bytes(b"PK")
        output = machine.run("PIP_INDEX_URL=http://127.0.0.1:9/ /opt/kit/boot.sh", code=1)
        assert "-cp399-cp399-linux_x86_64.whl is not built for Python" in output and "-any.whl is corrupt" in output, (
            output
        )
        assert "Headworks was not changed" in output
        assert machine.run(state) == before and nodes(machine) == {"node1": "up"}


@pytest.mark.slow
def test_boot_sh_converges_wherever_it_was_killed(tmp_path: Path, kit: Path) -> None:
    moments = Random(FIRST_SEED)
    for number in range(MACHINES):
        folder = tmp_path / str(number)
        folder.mkdir()
        with pair(folder, kit) as both:
            for machine in both:
                for _ in range(3):
                    process, after_s = machine.start("/opt/kit/boot.sh"), moments.uniform(0, WHOLE_S)
                    print(f"{machine.name} of {number}: killed after {after_s:.2f} s")
                    with suppress(subprocess.TimeoutExpired):
                        process.communicate(timeout=after_s)
                    with suppress(ProcessLookupError):
                        os.killpg(process.pid, signal.SIGKILL)
                    process.communicate()
                machine.run("/opt/kit/boot.sh && dpkg --audit && systemctl is-active headworks nginx-headworks")
                assert nodes(machine) == {machine.name: "up"}
                assert listening(machine) == {"0.0.0.0:443", "[::]:443"}


@pytest.mark.slow
def test_one_command_sets_up_a_bare_machine_over_ssh(tmp_path: Path, kit: Path) -> None:
    """With the key of the user who has called sudo."""
    server = unpacked("openssh-server", "libwrap0")
    with pair(tmp_path, kit) as (first, second):
        preinstall(kit, first)
        first.run("/opt/kit/boot.sh; useradd --create-home ann")
        first.run("su ann -c 'ssh-keygen -q -t ed25519 -N \"\" -f ~/.ssh/id_ed25519'")
        shutil.copytree(server, second.root / "opt/sshd", symlinks=True)
        shutil.copy(first.root / "home/ann/.ssh/id_ed25519.pub", second.root / "opt/keys")
        options = "-oHostKey=/opt/host -oAuthorizedKeysFile=/opt/keys -oUsePAM=no -oStrictModes=no"
        second.run(
            "rm -r /opt/kit; id sshd || useradd sshd; mkdir /run/sshd; ssh-keygen -q -t ed25519 -N '' -f /opt/host; "
            f"LD_LIBRARY_PATH=$(echo /opt/sshd/usr/lib/*-linux-gnu) /opt/sshd/usr/sbin/sshd -f /dev/null {options}"
        )
        wait_for(lambda: "0.0.0.0:22" in listening(second), "the ssh server")
        ssh = "ssh -oStrictHostKeyChecking=no"
        first.run(f"SUDO_USER=ann hw node add root@{second.address} --ssh '{ssh}' --label site=north")
        wait_for(lambda: nodes(first) == {"node1": "up", "node2": "up"}, "both nodes")
        assert "site=north" in second.run("hw node ls")
