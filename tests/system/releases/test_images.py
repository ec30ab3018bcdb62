"""Pulling and pinning images from a real registry. Running them needs cgroup v2: see tests/vm/test_containers.py."""

import asyncio
import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import msgspec
import pytest

from headworks.config import RunFacts, expand_unit
from headworks.config.deployed_app import PlatformContext
from headworks.errors import Refused, Unavailable
from headworks.home import Layout
from headworks.host.containers.images import ImageStore
from headworks.host.containers.pins import images_of
from headworks.host.releases.shared_sources import SourceNote
from headworks.model.releases.releases import Release
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import State
from headworks.model.supervision.containers import ENTRYPOINT, Container
from headworks.operations.backup.selection import is_saved
from headworks.operations.listener import Listener
from headworks.operations.releases.preparation import Source, prepare
from headworks.system.runs.hooks.container import ContainerHook
from headworks.system.runs.hooks.interface import PendingRun
from headworks.system.runs.spawn_request import Installation, initial_request
from support.images import build_image, push_command, registry_config
from support.ports import free_port
from support.waiting import wait_for

pytestmark = pytest.mark.skipif(
    os.geteuid() != 0 or not all(map(shutil.which, ("podman", "skopeo", "docker-registry"))),
    reason="requires root, podman, skopeo and docker-registry",
)


@dataclass
class LocalRegistry:
    directory: Path
    image: str
    process: subprocess.Popen[bytes]

    def push(self, version: str) -> str:
        """Move the tag to a new image, and return the pinned reference."""
        digest = build_image(self.directory / version, version, Volumes={"/data": {}})
        subprocess.run(push_command(self.directory / version, self.image), check=True)
        return f"{self.image}@{digest}"

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()


@contextmanager
def serving(directory: Path, **env: str) -> Iterator[LocalRegistry]:
    port, config = free_port(), directory / "registry.yaml"
    config.write_text(registry_config(directory / "registry", port))
    process = subprocess.Popen(["docker-registry", "serve", config], env=os.environ | env, stdout=subprocess.DEVNULL)
    registry = LocalRegistry(directory, f"127.0.0.1:{port}/web:latest", process)
    try:
        wait_for(lambda: socket.create_connection(("127.0.0.1", port)).close() is None, "the registry")
        yield registry
    finally:
        registry.stop()


@pytest.fixture
def registry(tmp_path: Path) -> Iterator[LocalRegistry]:
    with serving(tmp_path) as registry:
        yield registry


@pytest.fixture
def store(tmp_path: Path) -> Iterator[ImageStore]:
    store = ImageStore(str(tmp_path / "home"))
    yield store
    subprocess.run(["umount", "--quiet", store.podman.directory / "storage/overlay"], check=False)
    shutil.rmtree(store.podman.runtime, ignore_errors=True)


def pages(store: ImageStore) -> list[Path]:
    return list(store.podman.directory.glob("storage/overlay/*/diff/www/index.html"))


def versions(store: ImageStore) -> list[str]:
    return sorted(page.read_text() for page in pages(store))


def deploy(source: Source, home: Path, *known: Release) -> Release:
    (home / Layout.RUNTIME).mkdir(parents=True, exist_ok=True)
    context = PlatformContext(PlatformSpec("p", {}), str(home), has_nodes=True)
    complete = prepare(source, context, lambda _: {old.name: old.digest for old in known}, Listener(print))
    if complete.folder is not None:
        complete.folder.complete()
    return complete.release


def app_source(directory: Path, unit: str) -> Source:
    (directory / "shop").mkdir()
    (directory / "shop/app.yaml").write_text(f"app: shop\nrelease: v\nservices:\n  web: {{{unit}}}\n")
    return Source(directory / "shop", "shop")


def test_a_pin_outlasts_a_moved_tag_a_restore_and_the_registry(registry: LocalRegistry, store: ImageStore) -> None:
    pinned = registry.push("v1")
    store.ensure([registry.image], print)
    registry.push("v2")
    assert is_saved(Layout.IMAGE_PINS) and not is_saved(Layout.CONTAINERS)
    shutil.rmtree(store.podman.directory)
    store.ensure([registry.image], print)
    registry.stop()
    store.ensure([registry.image], pytest.fail)
    image = store.find(registry.image)
    assert image is not None and image == store.find(pinned) and versions(store) == ["v1"]
    assert image.volumes == ["/data"] and "--user=472:473" in image.user_options("app")
    assert store.podman.containers() == []


def test_a_failed_pull_pins_nothing(registry: LocalRegistry, store: ImageStore) -> None:
    registry.push("v1")
    with pytest.raises(Unavailable, match=r"cannot pull \S+-typo: reading manifest .*manifest unknown"):
        store.ensure([registry.image, f"{registry.image}-typo"], print)
    assert store.find(registry.image) is None


def test_an_image_that_a_power_cut_emptied_is_pulled_again(registry: LocalRegistry, store: ImageStore) -> None:
    pinned = registry.push("v1")
    store.ensure([pinned], print)
    shutil.rmtree(store.podman.directory / "images")  # records are written last
    pages(store)[0].write_text("")
    store.ensure([pinned], print)
    assert versions(store) == ["v1"]


def test_only_old_unused_images_are_pruned(registry: LocalRegistry, store: ImageStore, tmp_path: Path) -> None:
    applied, released = registry.push("applied"), registry.push("released")
    deploy(app_source(tmp_path, f"image: '{registry.image}', node: any"), tmp_path / "home")
    registry.push("unused")
    store.ensure([applied, released, registry.image], print)
    store.prune([applied])
    assert versions(store) == ["applied", "released", "unused"]
    store.prune([applied], retention_s=0)
    assert versions(store) == ["applied", "released"] and store.find(registry.image) is None


def test_a_release_has_the_same_digest_on_every_node(registry: LocalRegistry, tmp_path: Path) -> None:
    source, home = app_source(tmp_path, f"image: '{registry.image}', node: any"), tmp_path / "home"
    old = registry.push("v1")
    first = deploy(source, home)
    assert images_of(first.spec.units.values()) == [old] and deploy(source, home, first) == first
    new = registry.push("v2")
    second = deploy(source, home, first)
    assert second.name != first.name and images_of(second.spec.units.values()) == [new]
    registry.stop()
    for release, known in ((first, []), (second, [first])):
        kept = home / Layout.APPS / "shop/source"
        note = msgspec.json.decode((kept / f"{release.name}.json").read_bytes(), type=SourceNote)
        fetched = Source(kept / f"{release.name}.tar.gz", "shop", release=release.name, images=note.images)
        assert deploy(fetched, tmp_path / "other", *known).spec == release.spec
    with pytest.raises(Unavailable, match="connection refused"):
        deploy(source, home, first, second)
    assert {path.name for path in home.glob(f"{Layout.APPS}/shop/version/v*")} == {first.name, second.name}


def test_an_unsupported_platform_rejects_the_release(registry: LocalRegistry, tmp_path: Path) -> None:
    with pytest.raises(Refused, match=r"cannot run shop/web in a container: .*(cgroup v2|runs as root)") as caught:
        deploy(app_source(tmp_path, f"image: '{registry.push('v1')}'"), tmp_path / "home")
    assert caught.value.hint


def test_a_private_registry_needs_the_secret(registry: LocalRegistry, store: ImageStore, tmp_path: Path) -> None:
    registry.push("v1")
    (users := tmp_path / "htpasswd").write_text("ci:$2b$04$qY5Dq78e9yizLflDz0.RAuH9Qrd2MaQ35cxLlBooR/6S2/nnWkxvS\n")
    with serving(tmp_path, REGISTRY_AUTH_HTPASSWD_REALM="test", REGISTRY_AUTH_HTPASSWD_PATH=str(users)) as private:
        with pytest.raises(Unavailable, match="authentication required"):
            store.resolve(private.image)
        authfile = f"--authfile={tmp_path}/home/{Layout.SECRETS}/registry-auth"
        login = ["skopeo", "login", "--tls-verify=false", authfile, "--username=ci", "--password=secret"]
        subprocess.run([*login, private.image.partition("/")[0]], check=True)
        store.ensure([private.image], print)
    assert versions(store) == ["v1"]


def test_variables_stay_out_of_argv_and_survive_a_repeated_start(store: ImageStore) -> None:
    env = {"TOKEN": "hunter2", "KEY": "hunter2\nmore", "HOME": "/app"}
    unit = UnitSpec("main", "web", "service", (ENTRYPOINT,), "/", env, container=Container("web"))
    installation = Installation(store.podman.home, b"key")
    launch = expand_unit(unit, RunFacts(installation.home, "main/web#1", 0))
    request = initial_request(installation, unit, launch, 0)
    request.cgroup = "/subtree/run"
    run = PendingRun(request.run, installation, State(), PlatformSpec("p", {}), unit, None, launch, request)
    store.podman.set_up()
    for _ in range(2):
        asyncio.run(ContainerHook(installation.home).acquire(run))
        lines = (store.podman.runtime / "run-main.web-1.env").read_text().splitlines()
        assert {"TOKEN=hunter2", "HOME=/app", "HEADWORKS_UNIT=web"} <= set(lines)
        assert not any(line.startswith("PATH=") for line in lines)
        assert request.env == {"KEY": env["KEY"], **store.podman.environment}
        assert "--env=KEY" in request.argv and "hunter2" not in " ".join(request.argv)
