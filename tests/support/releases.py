"""Releases of an app for tests of the core: specs that differ in one word, and the event that deploys them."""

from collections.abc import Iterable
from typing import Any

import msgspec

from headworks.model.events import UpgradeRequested
from headworks.model.releases.releases import Release, Upgrade
from headworks.model.scheduling.triggers import Manual, OnStart
from headworks.model.specs import PlatformSpec, Probe, Ready, UnitSpec
from headworks.model.state import Request

SMOKE = (Probe("http", "http://127.0.0.1:1/ready", every_s=1.0),)


def service(name: str, sequence: int | None = None, **more: Any) -> UnitSpec:
    """A service that is upgraded in this wave, or in the default order."""
    fields = {name: more.pop(name) for name in tuple(more) if name in Upgrade.__struct_fields__}
    upgrade = Upgrade(sequence or 0, first=sequence == 0, **fields)
    return UnitSpec(
        "shop", name, "service", (name,), "/", triggers=(OnStart(),), upgrade=upgrade, **{"ready": Ready(), **more}
    )


def task(name: str, sequence: int = 0, **more: Any) -> UnitSpec:
    """A task that runs once when its wave begins."""
    return UnitSpec("shop", name, "task", (name,), "/", triggers=(Manual(),), upgrade=Upgrade(sequence), **more)


def release(number: int, units: Iterable[UnitSpec], *, name: str = "", content: str = "") -> Release:
    """A release as the system process stores it."""
    name = name or f"1.{number}"
    specs = {
        unit.full_name: msgspec.structs.replace(unit, version=name, content=content or f"files of {name}")
        for unit in units
    }
    return Release("shop", name, f"files of {name}", PlatformSpec("p", specs), number)


def deploy(one: Release, **more: Any) -> UpgradeRequested:
    """The event that deploys a release, with the request `d1` for release 1."""
    request = Request(f"d{one.number}", "apply", (), "pat", 0.0)
    return UpgradeRequested("shop", one.number, request, one, **more)


def return_to(number: int, request: str = "back") -> UpgradeRequested:
    """The event that requests a rollback."""
    return UpgradeRequested("shop", number, Request(request, "apply", (), "pat", 0.0), is_back=True)
