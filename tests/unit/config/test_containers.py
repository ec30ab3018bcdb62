"""The configuration of units with `image:`, and the IDs that their containers use."""

import asyncio
import json
import os
import pwd
import socket
from pathlib import Path

import pytest

from headworks.config import Checks, ConfigError, RunFacts, errors_of, expand_unit
from headworks.config.planning import plan
from headworks.errors import Refused
from headworks.host.containers.file_agent import OWNERS, restore
from headworks.host.containers.images import StoredImage
from headworks.host.containers.network import listener_problem
from headworks.host.containers.support import missing_range
from headworks.model.digests import run_digest
from headworks.model.specs import PlatformSpec
from headworks.model.supervision.containers import ENTRYPOINT, BindMount, Container, ImageReference
from headworks.system.api.supervision.output_hints import hint
from headworks.system.runs.hooks.cgroup import check_enforceable
from support.config import loaded_from

DIGEST = "sha256:" + "0" * 64


def load(directory: Path, unit: str) -> PlatformSpec:
    return loaded_from(directory, f"version: 2\nplatform: p\nservices:\n  web: {{{unit}}}", Checks(machine=True)).spec


def test_the_program_user_and_directory_belong_to_the_container(tmp_path: Path) -> None:
    mounts = "{/data/: '${data_dir}', /site: {source: site, read_only: true}}"
    spec = load(tmp_path, f"image: web, command: [absent], user: app, directory: /app, data: true, mounts: {mounts}")
    unit = spec.units["main/web"]
    assert (unit.command, unit.user, unit.directory) == ((ENTRYPOINT, "absent"), None, str(tmp_path))
    expected = {"/data": BindMount("/h/volumes/main/web"), "/site": BindMount(f"{tmp_path}/site", read_only=True)}
    assert expand_unit(unit, RunFacts("/h", "main/web#1", 0)).container == Container("web", expected, (), "app", "/app")


@pytest.mark.parametrize(
    ("unit", "message"),
    [
        ("image: ''", "invalid image reference"),
        ("image: --privileged", "invalid image reference"),
        ("image: 'docker://web'", "invalid image reference"),
        ("image: 'web@sha256:abc'", "invalid image reference"),
        ("command: [sh], mounts: {/a: b}", "requires `image`"),
        ("image: web, mounts: {data: b}", "invalid mount point"),
        ("image: web, mounts: {/: b}", "invalid mount point"),
        ("image: web, mounts: {/a: b, /a/: c}", "mounted twice"),
        ("image: web, mounts: {/a: 'b:ro'}", "invalid mount source"),
        ("image: web, mounts: {/a: '${secret:token}'}", "would be visible"),
        ("image: web, listen: {http: 'tcp://127.0.0.1:8080'}", "mutually exclusive"),
        ("image: web, ready: {fd: 3}", "no file descriptors"),
        ("image: web, limits: {as: 1GB}", "address space"),
        ("image: web, directory: app", "path in the container"),
        ("command: [sh], port: 80", "requires `image`"),
        ("image: web, port: 65536", "invalid port"),
        ("image: web, port: '8080:80', proxy: 8000", "sets the host's port"),
        ("image: web, port: '8080:80', instances: 2", "cannot share port 8080"),
        ("image: web, port: 80, ready: {http: /}", "cannot reach"),
        ("image: web, devices: [/etc/passwd]", "invalid device"),
        ("image: web, shm_size: 1B", "too small"),
    ],
)
def test_invalid_settings_are_rejected(tmp_path: Path, unit: str, message: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load(tmp_path, unit)
    assert message in errors_of(caught.value)[0].message


@pytest.mark.parametrize(
    ("text", "canonical", "is_loopback"),
    [
        ("redis", "docker.io/library/redis:latest", False),
        ("team/web:1.2", "docker.io/team/web:1.2", False),
        (f"localhost:5000/a/b:1@{DIGEST}", f"localhost:5000/a/b@{DIGEST}", True),
        ("localhost.example.com/web", "localhost.example.com/web:latest", False),
    ],
)
def test_image_references_are_fully_qualified(text: str, canonical: str, is_loopback: bool) -> None:
    reference = ImageReference.parse(text)
    assert (reference.canonical, reference.is_loopback) == (canonical, is_loopback)


def test_a_new_image_restarts_the_service(tmp_path: Path) -> None:
    old, new = load(tmp_path, "image: 'web:1'"), load(tmp_path, "image: 'web:2'")
    (change,) = plan(old, new).changes
    assert (change.step, change.why) == ("restart", ("image: web:1 → web:2",))
    assert run_digest(old.units["main/web"]) != run_digest(new.units["main/web"])


def test_containers_are_rejected_without_cgroup_v2(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headworks.foundation.procfs.CGROUP_MOUNT", tmp_path)
    with pytest.raises(Refused, match="container of main/web: this machine does not use cgroup v2"):
        check_enforceable(load(tmp_path, "image: web").units.values())


def test_the_container_user_is_mapped_to_the_platform_user() -> None:
    image = StoredImage("id", "app", [], {"app": (472, 473)}, {"staff": 50})
    assert image.user_options() == ["--user=472:473", "--userns=keep-id:uid=472,gid=473"]
    assert image.user_options("1000:staff")[0] == "--user=1000:50"
    assert image.user_options("root") == ["--user=0:0"]
    with pytest.raises(Refused, match="no user `nobody`"):
        image.user_options("nobody")


def test_subordinate_ids_are_assigned_once_and_never_overlap() -> None:
    user = pwd.struct_passwd(("hw", "x", 990, 990, "", "/", ""))
    assert missing_range(["# comment", "other:1900000000:65536"], user) == "1900065536-1900131071"
    assert missing_range(["hw:100000:65536"], user) == missing_range(["990:100000:65536"], user) == ""


def test_the_program_sees_its_own_port_and_checks_use_the_forwarded_one(tmp_path: Path) -> None:
    spec = load(tmp_path, "image: web, command: [serve, $PORT], port: 80, proxy: 8000, health: {http: /up}")
    launch = expand_unit(spec.units["main/web"], RunFacts("/h", "main/web#1", 0, port=20001))
    assert (launch.argv[-1], launch.env["PORT"]) == ("80", "80")
    assert launch.health is not None and launch.health.target == "http://127.0.0.1:20001/up"


def test_a_published_port_must_not_be_bound_to_loopback() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        assert not listener_problem(os.getpid(), port, is_published=False)
        assert "must listen on 0.0.0.0" in listener_problem(os.getpid(), port, is_published=True)
        assert "nothing listens" in listener_problem(0, port, is_published=False)


@pytest.mark.parametrize(
    "line", ["nginx: [emerg] bind() to 0.0.0.0:80 failed (13: Permission denied)", "listen EACCES: 0.0.0.0:80"]
)
def test_a_failed_bind_points_to_the_port_setting(tmp_path: Path, line: str) -> None:
    assert "set `port:`" in asyncio.run(hint([line], load(tmp_path, "image: web").units["main/web"]))


def test_a_list_of_owners_stays_inside_its_directory(tmp_path: Path) -> None:
    (data := tmp_path / "data").mkdir()
    (outside := tmp_path / "outside").touch()
    (data / "link").symlink_to(tmp_path)
    (data / OWNERS).write_text(
        json.dumps({name: [5, 5] for name in ("../outside", "link/outside", str(outside), "..")})
    )
    restore(data)
    assert outside.stat().st_uid == tmp_path.stat().st_uid == os.geteuid() and os.listdir(data) == ["link"]
