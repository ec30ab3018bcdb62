"""Builds scenes, the state of the live view, without a running platform.

scene = a_scene(a_unit("web"), a_unit("db", "backoff"))
scene = after(scene, "down", "down", "x")
assert "Stop web?" in text_of(scene)
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from headworks.cli.text import Display
from headworks.cli.top.control import Effect, press
from headworks.cli.top.listing import listing
from headworks.cli.top.model import Choice, OutputLine, OutputText, PlatformState, Scene
from headworks.cli.top.picture import render_frame
from headworks.client import name_of
from headworks.foundation.control_characters import plain

NOW = 1000.0
Unit = dict[str, Any]


def a_unit(name: str, found: str = "ready", **more: Any) -> Unit:
    """An entry of `hw.ps/1`."""
    app, _, own = name.rpartition("/")
    given = {
        "kind": "service",
        "wanted": "up",
        "run": f"main/{name}#1",
        "pid": 7 if found == "ready" else None,
        "reason": "exit 1",
        "since_at": NOW - 60,
        "ok": found in ("ready", "inactive"),
        "exit": None,
        "restarts": 0,
    }
    return {"app": app or "main", "name": own, "instance": None, "found": found, **given, **more}


def a_problem(name: str, found: str = "backoff", **more: Any) -> dict[str, Any]:
    """An entry of `hw.problems/1`."""
    given = {
        "kind": "service",
        "failures": 1,
        "because": [f"main/{name} is {found}: exit 1: no port"],
        "next": "it is started again in 3.0 s",
        "again_at": None,
        "try": f"hw logs main/{name} --tail 50",
        "instances": 1,
        "waiting": [],
        "waiting_count": 0,
    }
    return {"instance": f"main/{name}", "found": found, **given, **more}


def a_scene(*units: Unit, problems: Sequence[dict[str, Any]] = (), choice: Choice | None = None, **more: Any) -> Scene:
    """A scene with these units. `more` sets other fields."""
    known = {"platform": [], "problems": list(problems), "count": len(problems), "unmet": len(problems)}
    platform = PlatformState("plant", units={name_of(unit): unit for unit in units}, problems=known)
    return listed(Scene(platform, choice or Choice(), **more))


def listed(scene: Scene) -> Scene:
    """The scene with its rows recomputed."""
    return replace(scene, rows=listing(scene.platform, scene.choice, NOW))


def pressed(scene: Scene, *keys: str) -> tuple[Scene, list[Effect]]:
    """The scene after these keys, and their effects."""
    effects = []
    for key in keys:
        choice, effect = press(scene, key)
        scene = listed(replace(scene, choice=choice))
        effects += [effect] if effect is not None else []
    return scene, effects


def after(scene: Scene, *keys: str) -> Scene:
    """The scene after keys that have no side effects."""
    scene, effects = pressed(scene, *keys)
    assert not effects
    return scene


def lines_of(scene: Scene, *, colour: bool = False) -> list[str]:
    """The screen."""
    lines = render_frame(scene, Display(NOW, scene.columns, colour)).lines
    return lines if colour else [plain(line).rstrip() for line in lines]


def text_of(scene: Scene) -> str:
    """The screen as one string."""
    return "\n".join(lines_of(scene))


def some_output(count: int, run: str = "main/web#1", **more: Any) -> OutputText:
    """Numbered lines: `line 0`, `line 1`, …"""
    return OutputText([OutputLine(run, f"line {number}", NOW, offset=number) for number in range(count)], **more)
