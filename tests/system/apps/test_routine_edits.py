"""Renames, exclusions and secret rotation neither lose data silently nor leak secrets."""

import shutil
import tarfile

import pytest

from support.cli import site
from support.waiting import wait_for

QUICK = "ready: {log: up}, upgrade: {healthy_for: 100ms}"


@pytest.fixture(scope="module")
def here():
    with site() as here:
        here.up()
        (here.home / "secrets").mkdir(mode=0o700, exist_ok=True)
        (here.home / "secrets/key").touch(mode=0o600)
        (here.home / "secrets/key").write_text("first-secret-value")
        yield here


def deploy(here, app, units):
    (here.root / app).mkdir(exist_ok=True)
    (here.root / app / "app.yaml").write_text(f"app: {app}\n{units}")
    return here.hw("deploy", str(here.root / app))


def writer(name, file, data):
    command = f"[sh, -c, 'touch ${{data_dir}}/{file}; echo up; exec sleep 86400']"
    return f"  {name}: {{command: {command}, data: {data}, {QUICK}}}\n"


def test_an_exclusion_spares_the_directory_of_another_unit(here):
    units = writer("cache", "debug.log", "{exclude: ['*.log', db]}") + writer("db", "db/wal.log", "{directory: db}")
    deploy(here, "wiki", f"services:\n{units}").good()
    here.hw("backup", str(here.root / "backup.tar")).good()
    with tarfile.open(here.root / "backup.tar") as archive:
        names = [name.partition("wiki/data/")[2] for name in archive.getnames()]
    assert "db/wal.log" in names and "debug.log" not in names


def test_renaming_a_platform_unit_warns_with_both_directories(here):
    here.up("services:\n" + writer("kv", "rows", "true"))
    here.write("services:\n" + writer("cache", "rows", "true"))
    for command in (["plan"], ["up", ".", "-d"]):
        warning = here.hw(*command).good().err
        assert "volumes/main/kv" in warning and "volumes/main/cache" in warning


@pytest.mark.slow
def test_a_new_directory_warns_and_a_rename_keeps_the_guard_against_vanished_data(here):
    deploy(here, "shop", "services:\n" + writer("db", "one/rows", "{directory: one}")).good()
    warning = deploy(here, "shop", "services:\n" + writer("db", "two/rows", "{directory: two}")).good().err
    assert "shop/data/one" in warning and "shop/data/two" in warning
    wait_for((here.home / "runtime/volumes/shop/@two").exists)
    here.hw("stop", "shop/db").good()
    shutil.rmtree(here.home / "modules/shop/data/two")
    result = deploy(here, "shop", "services:\n" + writer("renamed", "two/rows", "{directory: two}"))
    assert result.code == 6 and "missing or empty" in result.err


def test_a_failed_deployment_redacts_the_output_that_it_quotes(here):
    task = "{command: [sh, -c, 'echo rejected $K; exit 1'], env: {K: '${secret:key}'}, upgrade: {sequence: 1}}"
    result = deploy(here, "leaky", f"tasks:\n  migrate: {task}")
    assert "rejected" in result.err and "secret-value" not in result.err


def test_status_lists_a_deployed_service_with_an_outdated_secret(here):
    service = f"{{command: [sh, -c, 'echo up; exec sleep 86400'], env: {{K: '${{secret:key}}'}}, {QUICK}}}"
    deploy(here, "api", f"services:\n  web: {service}").good()
    assert "old contents" not in here.hw("status").out
    (here.home / "secrets/key").write_text("second-secret-value")
    assert "hw restart api/web" in " ".join(here.hw("status").out.split())
    here.hw("restart", "api/web").good()
    assert "old contents" not in here.hw("status").out
