"""Output in the live view: it follows, scrolls back, and never moves while the user reads."""

from dataclasses import replace

import pytest

from headworks.cli.top import changes
from headworks.cli.top.changes import (
    NEWER,
    OLDER,
    OLDEST,
    OutputRead,
    StateUpdate,
    SystemUnavailable,
    UnitsChanged,
    output_after,
    platform_after,
)
from headworks.cli.top.control import Effect
from headworks.cli.top.model import FULL, Choice, OutputLine, OutputText, PlatformState, Scene
from headworks.cli.top.output_reader import for_terminal
from headworks.cli.top.panes import fold_line
from headworks.foundation.control_characters import plain
from support.live_scenes import NOW, a_problem, a_scene, a_unit, after, lines_of, listed, pressed, some_output

CHOICE = Choice(selected="main/web", focus=FULL)


def a_log(count: int, **more: object) -> Scene:
    output = some_output(count, **more)  # type: ignore[arg-type]
    return a_scene(a_unit("web"), choice=CHOICE, output=output, lines=13)  # ten lines of output


def seen(scene: Scene) -> list[int]:
    """The numbers of the lines on the screen."""
    return [int(line.rpartition("line ")[2]) for line in lines_of(scene)[2:-1] if "line " in line]


def with_lines(scene: Scene, first: int, count: int, place: str = changes.NEW, left: int = 0) -> Scene:
    lines = [OutputLine("main/web#1", f"line {number}", NOW, offset=number) for number in range(first, first + count)]
    output = output_after(scene.output, OutputRead(0, lines, place, left), is_read=scene.choice.place is not None)
    return replace(scene, output=output)


def test_output_is_followed_until_the_user_scrolls() -> None:
    scene = a_log(100)
    assert seen(scene) == [*range(90, 100)]
    assert seen(with_lines(scene, 100, 5)) == [*range(95, 105)]
    read = after(scene, "up", "up")
    assert seen(read) == [*range(88, 98)]
    assert seen(with_lines(read, 100, 500)) == seen(read)
    assert "502 newer lines" in lines_of(with_lines(read, 100, 500))[1]
    assert seen(after(with_lines(read, 100, 5), "end")) == [*range(95, 105)]
    assert after(scene, "up", "down").choice.place is None, "at the end it follows again"


def test_pages_overlap_by_a_line_and_stop_at_the_boundaries() -> None:
    scene = after(a_log(100), "page-up")
    assert seen(scene) == [*range(81, 91)]
    assert seen(after(scene, "page-down")) == [*range(90, 100)]
    assert seen(after(scene, "home")) == [*range(10)]
    assert seen(after(scene, "home", "up", "page-up")) == [*range(10)]
    assert seen(after(scene, "home", "page-down")) == [*range(9, 19)]
    assert after(a_log(3), "up").choice.place is None, "all of it is on the screen"


def test_no_page_leaves_out_a_long_line() -> None:
    lines = [OutputLine("main/web#1", f"line {number}" + " x" * 100, NOW, offset=number) for number in range(50)]
    scene = replace(a_log(0), output=OutputText(lines))
    scene, shown = after(scene, "home"), set[str]()
    for _ in range(50):
        shown |= {line.split("line ")[1].split()[0] for line in lines_of(scene) if "line " in line}
        scene = after(scene, "page-down")
    assert shown == {str(number) for number in range(50)}


def test_older_lines_are_prefetched_without_scrolling() -> None:
    scene = a_log(30, has_older=True)
    scene, effects = pressed(scene, "page-up")
    assert effects == [Effect("older")]
    more = with_lines(scene, -300, 300, OLDER, left=7)
    assert seen(more) == seen(scene) and more.output.has_older
    assert seen(after(more, "page-up")) == [*range(2, 12)]
    assert pressed(scene, "home")[1] == [Effect("oldest")]
    oldest = with_lines(replace(scene, choice=replace(scene.choice, place=0)), 0, 300, OLDEST, left=1000)
    assert seen(oldest) == [*range(10)]
    end, effects = pressed(oldest, "end")
    assert effects == [Effect("newest")] and end.choice.place is None


def test_lines_beyond_the_buffer_are_loaded_on_demand(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(changes, "LINES_MAX", 100)
    read = after(a_log(90), "page-up")
    full = with_lines(read, 90, 50)
    assert seen(full) == seen(read) and full.output.newer == 50
    down, effects = pressed(full, "page-down")
    assert effects == [Effect("newer")] and seen(down)[-1] == 89
    more = with_lines(down, 90, 50, NEWER)
    assert seen(more) == seen(down) and not more.output.newer
    assert seen(after(more, "end"))[-1] == 139


def test_a_duplicate_line_is_shown_once() -> None:
    assert len(with_lines(a_log(10), 5, 10).output.lines) == 15


def test_the_exit_status_is_shown_between_two_runs() -> None:
    lines = [OutputLine(f"main/web#{run}", f"line {run}", NOW, offset=run) for run in (1, 2)]
    scene = replace(a_log(0), output=OutputText(lines))
    assert [line.strip(" ─") for line in lines_of(scene)[3:5]] == ["web#1 ended", lines_of(scene)[4].strip()]
    ends = {f"main/web#{run}": {"text": f"main/web#{run} ended: exit {run}", "at": NOW} for run in (1, 2)}
    text = "\n".join(lines_of(replace(scene, platform=replace(scene.platform, ends=ends))))
    assert text.index("line 1") < text.index("web#1 ended: exit 1, ") < text.index("line 2") < text.index("exit 2")


def test_output_cannot_control_the_terminal() -> None:
    assert [for_terminal(line) for line in ("10%\r100%\r\x1b[K", "|\b/\bdone")] == ["100%", "done"]
    assert for_terminal("a\tb\x1b[2J\x1b[31mred\x1b]0;title\x07\r\nx") == "a       b\x1b[31mred\\nx"


def test_wrapped_lines_keep_their_colours() -> None:
    pieces = list(fold_line("\x1b[31m" + "测" * 5 + "\x1b[0m", 4))
    assert [plain(piece) for piece in pieces] == ["测测", "测测", "测"]
    assert all(piece.startswith("\x1b[31m") and piece.endswith("\x1b[0m") for piece in pieces)


# --- unit state


def test_resource_usage_is_kept_across_a_state_change() -> None:
    state = platform_after(PlatformState(), UnitsChanged([a_unit("web", cpu_percent=3.0, rss_bytes=5)], is_all=True))
    state = platform_after(state, UnitsChanged([a_unit("web", "reloading")]))
    assert state.units["main/web"]["cpu_percent"] == 3.0
    state = platform_after(state, UnitsChanged([a_unit("web", run="main/web#2")]))
    assert state.units["main/web"].get("cpu_percent") is None, "it was another process"
    assert not platform_after(state, UnitsChanged([], gone=["main/web"])).units


def test_boot_reports_running_units_while_the_system_process_is_down() -> None:
    state = platform_after(PlatformState(), UnitsChanged([a_unit("web"), a_unit("db")], is_all=True))
    entry = {**a_unit("web", "unknown"), "wanted": None, "restarts": None, "pid": None}
    away = platform_after(state, SystemUnavailable({"units": [entry], "stale": "it is being started"}))
    assert away.away == "it is being started"
    assert [away.units["main/web"][key] for key in ("found", "wanted", "pid")] == ["unknown", "up", None]
    assert away.units["main/db"]["found"] == "ready"
    assert platform_after(away, UnitsChanged([a_unit("web")], is_all=True)).away == ""
    assert platform_after(away, StateUpdate({"trouble": "full"})).trouble == "full"


def test_the_list_does_not_jump_with_each_attempt_of_a_failing_unit() -> None:
    def answer(*problems: dict[str, object]) -> StateUpdate:
        return StateUpdate({"problems": {"platform": [], "problems": list(problems), "count": len(problems)}})

    failing = a_problem("db", failures=3, again_at=NOW)
    scene = a_scene(a_unit("web"), a_unit("db", failures=3), problems=[failing])
    state = platform_after(scene.platform, answer())
    assert state.problems["problems"] == [failing] and state.problems["count"] == 1, "it has just been started"
    starting = a_problem("db", "starting", failures=3)
    assert platform_after(scene.platform, answer(starting)).problems["problems"] == [failing]
    assert "no port" in "\n".join(lines_of(listed(replace(scene, platform=state))))
    well = platform_after(state, UnitsChanged([a_unit("db", failures=0)]))
    assert platform_after(well, answer()).problems["count"] == 0
    stopped = platform_after(state, UnitsChanged([a_unit("db", "inactive", failures=3, wanted="down")]))
    assert platform_after(stopped, answer()).problems["count"] == 0
