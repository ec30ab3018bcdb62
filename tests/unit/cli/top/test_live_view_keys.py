"""Key decoding and key bindings of the live view."""

import re
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from headworks.cli.top import actions
from headworks.cli.top.control import Effect
from headworks.cli.top.feed import result_of
from headworks.cli.top.keys import next_key
from headworks.cli.top.model import FULL, HEALTH, LIST, OUTPUT, PANE, WHY, Choice, UnitAction
from support.live_scenes import a_problem, a_scene, a_unit, after, pressed, text_of
from support.tidy import ROOT


@pytest.mark.parametrize(
    ("typed", "key"),
    [
        (b"a", "a"),
        ("ü".encode(), "ü"),
        (b"\x03", "ctrl-c"),
        (b"\r", "enter"),
        (b"\n", "enter"),
        (b"\x7f", "backspace"),
        (b"\x1b[A", "up"),
        (b"\x1bOA", "up"),
        (b"\x1b[1;5B", "down"),
        (b"\x1b[5~", "page-up"),
        (b"\x1b[H", "home"),
        (b"\x1b[1~", "home"),
        (b"\x1b[7~", "home"),
        (b"\x1bOF", "end"),
        (b"\x1b[[A", "f1"),
        (b"\x1bOP", "f1"),
        (b"\x1b[11~", "f1"),
        (b"\x1b[Z", "shift-tab"),
        (b"\x1b[?1;2c", ""),
        (b"\x1b[24;80R", ""),
    ],
)
def test_key_sequences_of_all_terminals_are_decoded(typed: bytes, key: str) -> None:
    assert next_key(typed + b"q") == (key, len(typed)), "what follows is left"


def test_a_partial_key_sequence_is_buffered() -> None:
    for typed in (b"\x1b", b"\x1b[", b"\x1b[1", b"\x1b[1;", b"\x1bO", "ü".encode()[:1]):
        assert next_key(typed) == ("", 0)
    assert next_key(b"\x1b", is_all=True) == ("esc", 1)
    assert next_key(b"\x1bq") == ("esc", 1), "typed quickly one after the other"


@given(st.binary(min_size=1, max_size=80))
def test_arbitrary_input_is_consumed_completely(typed: bytes) -> None:
    while typed:
        key, size = next_key(typed, is_all=True)
        assert size > 0 and (len(key) != 1 or key.isprintable())
        typed = typed[size:]


SCENE = a_scene(a_unit("a"), a_unit("b"), a_unit("report", "inactive", kind="task", wanted="down"))


def test_arrows_select_and_the_selection_stays_with_its_unit() -> None:
    assert SCENE.choice.selected == ""
    scene = after(SCENE, "down", "down")
    assert scene.choice.selected == "main/b"
    assert after(scene, "end").choice.selected == "main/report"
    assert after(scene, "k", "up", "up").choice.selected == "main/a"
    assert after(scene, "N").choice.selected == "main/b"
    assert after(scene, "esc").choice.selected == "", "then the output of all is shown"


def test_a_filter_is_typed_and_ends_with_escape() -> None:
    scene = after(SCENE, "/", "r", "e", "q", "backspace", "p")
    assert [row.name for row in scene.rows] == ["main/report"]
    assert "filter: rep_" in text_of(scene)
    kept = after(scene, "enter")
    assert kept.choice.filter == "rep" and not kept.choice.typing
    assert len(after(kept, "esc").rows) == 3
    assert len(after(scene, "esc").rows) == 3
    assert after(SCENE, "/", "q", "q", "enter").rows == []
    assert after(SCENE, "/", "q", "q", "enter", "down").choice.selected == ""


def test_actions_require_confirmation() -> None:
    scene = after(SCENE, "down", "x")
    assert "Stop a? The unit stays stopped until you start it." in text_of(scene)
    assert "hw stop a" in text_of(scene)
    for key in ("n", "esc", "q", "x", " "):
        again, effects = pressed(scene, key)
        assert not effects and again.choice.question is None
    for key in ("y", "enter"):
        assert pressed(scene, key)[1] == [Effect("request", UnitAction("stop", ("main/a",)))]
    assert pressed(scene, "")[0].choice.question, "an answer of the terminal is no answer"


def test_the_action_of_a_key_depends_on_the_unit() -> None:
    task = after(SCENE, "end")
    for key in ("s", "r", "n"):
        assert after(task, key).choice.question == UnitAction("run", ("main/report",))
    assert "cannot stop report now" in text_of(after(task, "x"))
    assert "cannot stop report now" not in text_of(after(task, "x", "up")), "until the next key"
    held = a_scene(a_unit("a", "inactive", wanted="held"))
    assert after(held, "down", "h").choice.question == UnitAction("unhold", ("main/a",))
    assert "select a unit first" in text_of(after(SCENE, "x"))


def test_the_menu_names_every_effect() -> None:
    scene = after(SCENE, "down", "a")
    assert [action.verb for action in scene.choice.menu] == ["restart", "stop", "reload", "hold"]
    assert "x  stop     The unit stays stopped until you start it." in text_of(scene)
    assert after(scene, "x").choice.question == UnitAction("stop", ("main/a",))
    assert after(scene, "z").choice.menu == ()


def test_a_bulk_action_skips_ineligible_units() -> None:
    marked = after(a_scene(a_unit("a", "inactive", wanted="held"), a_unit("b", "ready")), "down", " ", " ")
    assert after(marked, "r").choice.question == UnitAction("restart", ("main/b",))
    assert UnitAction("unhold", ("main/a",)) in after(marked, "a").choice.menu


def test_an_action_can_target_several_units() -> None:
    scene = after(SCENE, "down", " ", " ", "x")
    assert scene.choice.question == UnitAction("stop", ("main/a", "main/b"))
    assert "Stop 2 units?" in text_of(scene) and "a, b" in text_of(scene)
    done, effects = pressed(scene, "y")
    assert effects and not done.choice.marked


def test_keys_switch_the_lower_pane() -> None:
    scene = after(SCENE, "down")
    assert after(scene, "w").choice.pane == WHY
    assert after(SCENE, "w").choice.selected == "main/a", "of a unit, so one is selected"
    assert after(scene, "w", "w").choice.pane == OUTPUT
    assert after(scene, "H").choice.pane == HEALTH
    assert [after(scene, *keys).choice.focus for keys in (["tab"], ["tab", "tab"], ["enter"], ["enter", "esc"])] == [
        PANE,
        LIST,
        FULL,
        LIST,
    ]


def test_ctrl_c_quits_while_filtering_but_q_does_not() -> None:
    for key in ("q", "ctrl-c", "f10"):
        assert pressed(SCENE, key)[1] == [Effect("leave")]
    assert pressed(after(SCENE, "/"), "q")[1] == [], "it is typed"
    assert pressed(after(SCENE, "/"), "ctrl-c")[1] == [Effect("leave")]
    assert pressed(after(SCENE, "?"), "q")[1] == [], "it closes the list of keys"


@given(
    st.lists(
        st.sampled_from(
            [
                *"/?aoxsrhpPMTNwHnqyzlfgGjk +ü",
                "up",
                "down",
                "page-up",
                "page-down",
                "home",
                "end",
                "enter",
                "esc",
                "tab",
                "backspace",
                "ctrl-l",
                "ctrl-r",
                "f9",
                "",
            ]
        ),
        max_size=12,
    )
)
def test_no_key_sequence_breaks_the_view(keys: list[str]) -> None:
    scene, _ = pressed(replace(SCENE, lines=10), *keys)
    assert len(text_of(scene).split("\n")) == 10


def test_every_action_has_a_key_and_an_effect() -> None:
    verbs = {verb for verbs in actions.KEYS.values() for verb in verbs}
    assert verbs == actions.EFFECTS.keys()
    paused = replace(SCENE.platform, pauses=[{"units": ["main/a"], "everything": False}], starts={"main/b": 1100.0})
    assert "resume" in {action.verb for action in actions.possible(paused, ["main/a"])}
    assert "pause" in {action.verb for action in actions.possible(paused, ["main/b"])}


def test_action_descriptions_match_the_console() -> None:
    script = (ROOT / "src/headworks/console/static/actions.js").read_text()
    descriptions = dict(re.findall(r'^  (\w+): \["(.*?)", "', script, re.MULTILINE))
    assert {verb: descriptions[verb] for verb in actions.EFFECTS} == actions.EFFECTS


def test_one_key_jumps_to_the_first_problem() -> None:
    scene = a_scene(a_unit("a"), a_unit("z", "backoff"), problems=[a_problem("z")], choice=Choice())
    assert after(scene, "down").choice.selected == "main/z"


def test_the_outcome_of_a_request_is_shown() -> None:
    request = {"id": "1", "status": "done", "targets": ["main/web"], "result": "main/web is stopped"}
    assert result_of(request, "Stop web", []).text == "web is stopped"
    results = [
        {"status": status, "text": f"main/{name} {text}"}
        for name, status, text in (("a", "done", "is ready"), ("b", "failed", "did not start: exit 3"))
    ]
    assert result_of(request, "Start 2 units", results[:1]).text == "Start 2 units: all done"
    failed = result_of({**request, "status": "failed"}, "Start 2 units", results)
    assert failed.text == "Start 2 units: 1 done, 1 failed: b did not start: exit 3" and failed.colour == "red"
    assert not failed.until, "it stays until the user has seen it"
