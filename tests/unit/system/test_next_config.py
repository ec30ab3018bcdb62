"""The first configuration of a new home may arrive while its system process is already starting."""

import asyncio
import os
from contextlib import AsyncExitStack
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from headworks.client import Client
from headworks.foundation import files
from headworks.home import Layout
from headworks.model.events import BootSeen
from headworks.model.specs import PlatformSpec
from headworks.operations import platform_start
from headworks.system.assemble import assemble
from headworks.system.loop.loop import run
from headworks.system.startup.next_config import wait_for_next_config


def test_a_first_configuration_that_comes_late_does_not_wait_for_the_api(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with AsyncExitStack() as closing:
            parts = await assemble(tmp_path, closing)
            turning = asyncio.create_task(run(parts.controller, parts.controller.state))
            closing.callback(turning.cancel)
            parts.controller.report(BootSeen(1, {}))
            api = asyncio.get_running_loop().create_future()  # never ready here
            expecting = asyncio.create_task(wait_for_next_config(parts, api))
            await parts.controller.first_turn_done.wait()
            assert parts.controller.state.spec is None and not expecting.done()
            file = tmp_path / Layout.NEXT_CONFIG
            files.replace(
                file, msgspec.json.encode({"spec": PlatformSpec("mine", {}, digest="d"), "by": "me"}), durable=False
            )
            await asyncio.wait_for(expecting, 30)
            assert parts.controller.state.spec is not None and parts.controller.state.spec.name == "mine"
            assert not file.exists()

    asyncio.run(scenario())


def test_a_client_that_applies_the_configuration_over_the_api_is_not_awaited(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with AsyncExitStack() as closing:
            parts = await assemble(tmp_path, closing)
            api = asyncio.get_running_loop().create_future()
            asyncio.get_running_loop().call_later(0.02, api.set_result, None)
            await asyncio.wait_for(wait_for_next_config(parts, api), 30)
            assert parts.controller.state.spec is None

    asyncio.run(scenario())


def test_two_commands_can_hand_over_a_configuration_at_the_same_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file, replace = tmp_path / Layout.NEXT_CONFIG, os.replace
    file.parent.mkdir(parents=True)
    found: list[str] = []

    def start(_: Client) -> dict[str, str]:
        found.append(msgspec.json.decode(file.read_bytes())["by"] if file.exists() else "none")
        return {}

    def write_run_input(by: str) -> None:
        loaded = SimpleNamespace(spec=PlatformSpec("mine", {}, digest="d"))
        platform_start.start_with(Client(tmp_path), loaded, by, None)  # type: ignore[arg-type]

    def overtaken(new: Path, path: Path) -> None:
        monkeypatch.setattr(os, "replace", replace)
        monkeypatch.setattr(os, "getpid", lambda: 1)  # another process
        write_run_input("the second")
        replace(new, path)

    monkeypatch.setattr(platform_start, "start", start)
    monkeypatch.setattr(os, "replace", overtaken)
    write_run_input("the first")
    assert found == ["the second", "the first"]
    assert not [*file.parent.iterdir()]
