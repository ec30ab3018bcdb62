"""The layout of the live view: it fits the screen, and problems come first."""

from dataclasses import replace

import pytest

from headworks.cli.text import cells
from headworks.cli.top.listing import reason
from headworks.cli.top.model import Choice, Notice, UnitAction
from support.live_scenes import NOW, a_problem, a_scene, a_unit, after, lines_of, listed, some_output, text_of

DB = a_problem(
    "db",
    failures=3,
    waiting=[{"instance": "main/api", "found": "waiting", "since_at": NOW}],
    waiting_count=1,
    again_at=NOW + 4,
)
SHOP = a_scene(
    a_unit("api", "waiting", ok=False, reason="waits for db"),
    a_unit("db", "backoff", again_at=NOW + 4),
    a_unit("web", cpu_percent=1.5, rss_bytes=12e6),
    a_unit("shop/cart"),
    problems=[DB],
    output=some_output(3),
)


def test_problems_are_listed_first_with_a_reason_and_a_hint() -> None:
    lines = lines_of(SHOP)
    assert "plant" in lines[0] and "1 problem" in lines[0] and "2 of 4 units healthy" in lines[0]
    assert lines[2].split() == [
        "db",
        "▲",
        "backoff",
        "1",
        "min",
        *["failed", "3", "times", "in", "a", "row:", "exit", "1:", "no", "port"],
    ]
    assert lines[3].strip() == "try: hw logs db --tail 50 · api waits for it"
    assert lines[4].strip() == "main: 2 units, 1 unhealthy"
    assert lines[5].split()[0] == "api", "it needs attention"
    assert lines[7].strip() == "shop: 1 unit"
    assert lines[-1].strip().startswith("q quit   ? keys")


def test_a_resolved_problem_disappears_before_the_next_poll() -> None:
    units = {**SHOP.platform.units, "main/db": a_unit("db")}
    over = listed(replace(SHOP, platform=replace(SHOP.platform, units=units)))
    assert "no port" in text_of(over), "something still waits for it"
    problems = {**SHOP.platform.problems, "problems": [{**DB, "waiting_count": 0}]}
    assert "no port" not in text_of(listed(replace(over, platform=replace(over.platform, problems=problems))))


def test_platform_problems_are_shown_with_a_hint() -> None:
    problem = {"text": "the disk of /data is 98 % full", "fix": "", "try": "hw health"}
    scene = a_scene(a_unit("web"))
    problems = {**scene.platform.problems, "platform": [problem]}
    text = text_of(listed(replace(scene, platform=replace(scene.platform, problems=problems))))
    assert "1 problem" in text and "the disk of /data is 98 % full; try hw health" in text


def test_a_wide_terminal_has_room_for_usage() -> None:
    line = next(line for line in lines_of(replace(SHOP, columns=120)) if " web " in line)
    assert line.split()[:8] == ["web", "●", "ready", "1", "min", "1.5", "%", "12.0"]
    assert "CPU" not in lines_of(SHOP)[1] and "CPU↓" in lines_of(after(SHOP, "P"))[1]


def test_rows_sort_by_cpu_and_memory() -> None:
    scene = a_scene(a_unit("a", cpu_percent=1.0), a_unit("b", cpu_percent=9.0), a_unit("c", rss_bytes=5))
    assert [row.name for row in after(scene, "P").rows] == ["main/b", "main/a", "main/c"]
    assert next(row.name for row in after(scene, "M").rows) == "main/c"
    assert next(row.name for row in after(scene, "o").rows) == "main/b"
    assert after(scene, "o", "O").rows == scene.rows


@pytest.mark.parametrize(
    "keys", [[], ["down"], ["end"], ["enter"], ["down", "x"], ["end", "a"], ["?"], ["/", "u"], ["H"]]
)
@pytest.mark.parametrize("size", [(80, 24), (80, 10), (40, 12), (20, 5), (1, 1), (7, 2), (200, 60), (80, 3)])
@pytest.mark.parametrize("count", [0, 1, 300])
def test_the_view_fits_every_screen_size(size: tuple[int, int], keys: list[str], count: int) -> None:
    columns, height = size
    units = [a_unit(f"unit-{number}-测试", reason="long " * 50) for number in range(count)]
    problems = [a_problem(f"unit-{number}-测试") for number in range(min(count, 2))]
    scene = a_scene(*units, problems=problems, output=some_output(200), columns=columns, lines=height)
    lines = lines_of(after(scene, *keys))
    assert len(lines) == height
    assert max(map(cells, lines)) <= columns


def test_the_selected_unit_is_always_visible() -> None:
    scene = a_scene(*[a_unit(f"unit-{number:04}") for number in range(1000)])
    for keys in (["page-down"] * 7, ["end"], ["end", "page-up"], ["end", "home"]):
        chosen = after(scene, *keys)
        (line,) = [line for line in lines_of(chosen) if line.startswith(">")]
        assert (
            line.split()[0] == f">{chosen.choice.selected.removeprefix('main/')}" or chosen.choice.selected[5:] in line
        )


def test_monochrome_ascii_mode_loses_no_information() -> None:
    scene = replace(after(SHOP, "down"), is_ascii=True)
    text = "\n".join(lines_of(scene, colour=False))
    assert text.isascii() and "! backoff" in text and "> db" in text.replace(">", "> ").replace("  ", " ")


def test_colours_end_with_their_line() -> None:
    for line in lines_of(replace(SHOP, output=some_output(3)), colour=True):
        assert "\x1b" not in line or line.rstrip().endswith("\x1b[0m") or line.rindex("\x1b[0m") == line.rindex("\x1b[")


def test_restart_and_persistence_warnings_are_shown() -> None:
    pause = {"by": "alice", "at": 0, "reason": "moving house", "everything": True, "units": []}
    platform = replace(SHOP.platform, away="why", trouble="the disk is full", pauses=[pause])
    text = text_of(replace(SHOP, platform=platform, lines=30))
    assert "the system process is restarting" in text and "units keep running" in text
    assert "CANNOT PERSIST STATE: the disk is full" in text
    assert "all schedules are paused by alice: moving house" in text


def test_action_results_stay_readable() -> None:
    choice = Choice(notices=(Notice("1", "web is stopped", "green"), Notice("2", "word " * 40, "red")))
    lines = lines_of(replace(SHOP, choice=choice))
    assert lines[-5].strip() == "web is stopped" and lines[-2].strip().startswith("word")


def test_a_confirmation_prompt_fits_a_small_screen() -> None:
    scene = replace(SHOP, choice=Choice(question=UnitAction("restart", ("main/web",))), columns=40, lines=8)
    assert "Restart web?" in text_of(scene) and "y  confirm" in text_of(scene)


def test_health_and_reasons_match_the_cli() -> None:
    part = {"name": "storage", "state": "failed", "reason": "full", "parts": [], "more": 0}
    report = {"platform": "plant", "enabled": True, "state": "failed", "since_at": None, "at": NOW, "parts": [part]}
    why = {"instance": "main/db", "wanted": "up", "found": "backoff", "because": ["main/db is backoff: exit 1"]}
    platform = replace(SHOP.platform, health=report, why=why)
    scene = replace(SHOP, platform=platform, columns=100)
    assert "health failed: storage" in lines_of(scene)[0]
    assert "failed    storage" in text_of(after(scene, "H"))
    assert "db: backoff (desired: up)" in text_of(after(scene, "down", "w"))
    assert "reading …" in text_of(after(scene, "down", "down", "w")), "this is about another unit"


def test_only_visible_rows_are_drawn() -> None:
    scene = a_scene(*[a_unit(f"unit-{number:04}") for number in range(1000)])
    hidden = {name: {"ok": True} for name in [*scene.platform.units][50:]}  # nothing can be drawn of them
    known = replace(scene.platform, units={**scene.platform.units, **hidden})
    assert "unit-0005" in text_of(replace(scene, platform=known))


def test_a_failure_reason_ends_with_the_last_output() -> None:
    problem = {"instance": "main/load", "found": "failed", "failures": 1, "because": ["main/load is failed: exit 1"]}
    assert reason({**problem, "output": ["reading", "no file in /in", ""]}) == "exit 1: no file in /in"
    assert reason({**problem, "output": []}) == "exit 1"
