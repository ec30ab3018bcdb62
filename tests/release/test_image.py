"""The image runs under rootless podman, with the restrictions of compose.yaml."""

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from support.container_machine import ContainerMachine, container_machine
from support.release_artifacts import Build, check_load, write_load
from support.tidy import ROOT
from support.waiting import wait_for

pytestmark = pytest.mark.timeout(1800)
PODMAN = "podman --storage-driver=overlay --runtime=crun --cgroup-manager=cgroupfs --events-backend=none"
SERVICE = yaml.safe_load((ROOT / "compose.yaml").read_text())["services"]["headworks"]
RUN = (
    f"{PODMAN} run -d --name box --network=none --cgroups=disabled --log-driver=k8s-file --read-only-tmpfs=false "
    f"--read-only={SERVICE['read_only']} --cap-drop={SERVICE['cap_drop'][0]} --tmpfs={SERVICE['tmpfs'][0]}"
)


@pytest.fixture(scope="module")
def host(current: Build, newer: Build, minimal_debian: Path) -> Iterator[ContainerMachine]:
    """A machine with the images of both builds. Their base is made locally, so that no registry is needed."""
    with container_machine() as machine:
        archive = machine.root / "base.tar"
        subprocess.run(["tar", "-cf", archive, "--exclude=./dev/*", "-C", minimal_debian, "."], check=True)
        machine.run(f"{PODMAN} import base.tar localhost/base")
        for build in (current, newer):
            context = machine.root / build.version
            (context / "dist").mkdir(parents=True)
            shutil.copy(build.bundle, context / "dist")
            for name in ("Dockerfile", ".dockerignore"):
                shutil.copy(ROOT / name, context)
            options = "--format=docker --layers=false --network=host --build-arg BASE=localhost/base"
            machine.run(f"{PODMAN} build {options} -t headworks:{build.version} {context}")
        yield machine


def stop(host: ContainerMachine) -> None:
    host.run(f"{PODMAN} stop --time 120 box")
    assert host.run(f"{PODMAN} wait box").strip() == "0"
    host.run(f"{PODMAN} rm box")


def test_a_newer_container_continues_on_the_same_volume(host: ContainerMachine, current: Build, newer: Build) -> None:
    def inside(command: str) -> str:
        return host.run(f"{PODMAN} exec box {command}")

    write_load(host.root / "load")
    for build in (current, newer):
        host.run(f"{RUN} -v load:/data -v ./load:/etc/headworks:ro headworks:{build.version}")
        wait_for(lambda: host.run(f"{PODMAN} healthcheck run box; echo healthy"), "the health check")
        assert inside("id -u").strip() != "0"
        assert f"/versions/{build.version}+" in inside("pgrep -af headworks.system")
        check_load(inside, f"container {build.version}")
        first_number = int(host.run(f"{PODMAN} logs box").rpartition("counting from")[2].split()[0])
        assert (first_number > 0) == (build is newer), "the counter saves its state on SIGTERM"
        stop(host)


def test_the_compose_example_runs(host: ContainerMachine, current: Build, servers: Path) -> None:
    shutil.copytree(ROOT / "examples/pipeline", host.root / "examples/pipeline")
    shutil.copytree(servers, host.root / "packages")
    volumes = " ".join(f"-v {volume}" for volume in (*SERVICE["volumes"], "./packages:/packages:ro"))
    host.run(f"{RUN} --replace {volumes} -e HEADWORKS_PACKAGES=/packages headworks:{current.version}")
    query = f"{PODMAN} exec box hw service exec db -- psql app_main -Atc 'select count(*) from averages'"
    wait_for(lambda: int(host.run(query)), "averages in PostgreSQL", timeout_s=180)
    stop(host)


def test_the_health_check_fails_without_a_platform(host: ContainerMachine, current: Build) -> None:
    host.run(f"{RUN} --replace -v load:/data headworks:{current.version} sleep 600")
    assert host.attempt(f"{PODMAN} healthcheck run box").stdout.strip() == "unhealthy"
