"""A Headworks version on trial writes nothing that its predecessor cannot read. Also covers version retention."""

import sqlite3
from contextlib import AsyncExitStack, closing
from pathlib import Path

import pytest

from headworks.errors import Conflict
from headworks.home import Layout
from headworks.host import launcher
from headworks.host.boot_process import install_boot
from headworks.host.platform_versions import Version, Versions, changed, create, needed, prove, switch
from headworks.model.events import ConfigApplied
from headworks.model.home_format import FORMAT
from headworks.model.specs import PlatformSpec
from headworks.system.api.supervision.requests import committed
from headworks.system.assemble import assemble
from support.store import FORMAT_1, asynchronous


def home_of_format_1(home: Path, state: str) -> None:
    """A home whose version 2 is current."""
    for folder in (Layout.PLATFORM_VERSIONS, Layout.STORE_FOLDER):
        (home / folder).mkdir(parents=True)
    with closing(sqlite3.connect(home / Layout.STORE_FILE)) as db:
        db.executescript(f"{FORMAT_1} INSERT INTO meta VALUES (1, 1, 'abc', 1, 0, 0);")
    create(home, Version(2, "0.2", "bin/python", state, healthy_for_s=100.0), "")  # type: ignore[arg-type]


@asynchronous
async def test_a_trial_version_keeps_the_home_format(tmp_path: Path) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(launcher.VARIABLE, "2")
        home_of_format_1(tmp_path, "trial")
        async with AsyncExitStack() as parts:
            context = await assemble(tmp_path, parts)
            assert context.version.on_trial and context.store.limits.format < FORMAT
            with pytest.raises(Conflict, match="may still roll back"):
                await committed(context, ConfigApplied(PlatformSpec("p", {})), lambda _: True)


@asynchronous
async def test_a_confirmed_version_upgrades_the_home_format(tmp_path: Path) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(launcher.VARIABLE, "2")
        home_of_format_1(tmp_path, "good")
        async with AsyncExitStack() as parts:
            context = await assemble(tmp_path, parts)
            assert not context.version.on_trial and context.store.limits.format == FORMAT


@asynchronous
async def test_a_confirmed_version_installs_its_launcher(tmp_path: Path) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(launcher.VARIABLE, "2")
        home_of_format_1(tmp_path, "good")
        install_boot(tmp_path, ["true"], {})
        with changed(tmp_path) as record:
            record["versions"][0]["healthy_for_s"] = 0.0
        async with AsyncExitStack() as parts:
            context = await assemble(tmp_path, parts)
            await context.version.follow(context.controller, context.boot_connection, FORMAT)
    installed = tmp_path / Layout.PLATFORM_VERSIONS / "launcher.py"
    assert installed.read_bytes() == Path(launcher.__file__).read_bytes()


def test_a_concurrent_upgrade_is_refused(tmp_path: Path) -> None:
    home_of_format_1(tmp_path, "good")
    install_boot(tmp_path, ["true"], {})
    switch(tmp_path, Version(3, "0.3", "bin/python", "trial"))
    with pytest.raises(Conflict):
        switch(tmp_path, Version(3, "0.4", "bin/python", "trial"))
    prove(tmp_path, 3)
    with pytest.raises(Conflict):
        switch(tmp_path, Version(3, "0.4", "bin/python", "trial"))
    switch(tmp_path, Version(4, "0.4", "bin/python", "trial"))


def test_needed_versions_are_not_deleted() -> None:
    """Keeps the current version, two good predecessors, and those that started a live process."""
    times = [100.0 * number for number in range(7)]
    good = tuple(
        Version(number, f"0.{number}", "", "good", at=at, proved_at=at + 1, ended_at=at + 100)
        for number, at in enumerate(times)
    )
    bad = Version(7, "0.7", "", "rejected", at=700.0, ended_at=710.0)
    versions = Versions(6, (*good, bad))
    assert needed(versions, []) == {"0.4", "0.5", "0.6"}
    assert needed(versions, [150.0, 705.0]) == {"0.1", "0.4", "0.5", "0.6", "0.7"}
