"""The tree of `hw graph`: each unit is written out once, however long the chains are."""

from headworks.cli.commands.graph import LEVELS_MAX, tree
from headworks.cli.text import Display
from headworks.client import Answer

LOOK = Display(0.0, None, False, False)


def _graph(count: int, *edges: tuple[int, int]) -> Answer:
    edge_entries = [{"from": f"main/u{a}", "to": f"main/u{b}", "kind": "needs", "condition": "ready"} for a, b in edges]
    return {"units": [f"main/u{number}" for number in range(count)], "edges": edge_entries}


def test_a_unit_with_several_parents_is_expanded_once() -> None:
    assert tree(_graph(5, (0, 1), (0, 2), (1, 3), (2, 3), (3, 4)), LOOK) == [
        "u0",
        "├─ u1  ready",
        "│  └─ u3  ready",
        "│     └─ u4  ready",
        "└─ u2  ready",
        "   └─ u3  ready …",
    ]


def test_a_cycle_is_printed_once() -> None:
    assert tree(_graph(3, (0, 1), (1, 0)), LOOK) == ["u2", "u0", "└─ u1  ready", "   └─ u0  ready …"]


def test_a_long_chain_continues_at_the_left_margin() -> None:
    count = 5 * LEVELS_MAX // 2
    lines = tree(_graph(count, *((number, number + 1) for number in range(count - 1))), LOOK)
    assert [line for line in lines if line.startswith("u")] == ["u0", f"u{LEVELS_MAX}", f"u{2 * LEVELS_MAX}"]
    assert [line for line in lines if line.endswith("…")] == [
        f"{'   ' * (LEVELS_MAX - 1)}└─ u{number}  ready …" for number in (LEVELS_MAX, 2 * LEVELS_MAX)
    ]
    assert len(lines) == count + 2


def test_a_chain_of_ten_thousand_units_is_rendered() -> None:
    lines = tree(_graph(10_000, *((number, number + 1) for number in range(9_999))), LOOK)
    assert sum(map(len, lines)) < 10_000 * 4 * LEVELS_MAX
