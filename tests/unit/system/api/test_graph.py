"""The graph of units and topics: its edges, and the pruning of large graphs."""

from headworks.model.scheduling.triggers import After, Data
from headworks.model.specs import UnitSpec
from headworks.system.api.supervision.graph import NODES_MAX, Edge, configured, most_connected, near


def _unit(name: str, **more: object) -> UnitSpec:
    return UnitSpec("main", name, "service", ("x",), "/", **more)  # type: ignore[arg-type]


def test_dependencies_and_triggers_are_edges() -> None:
    specs = [
        _unit("db"),
        _unit("web", depends_on={"main/db": "ready"}),
        _unit("report", triggers=(After({"main/web": "failed"}), Data(topic="plc.raw"))),
    ]
    assert list(configured(specs)) == [
        Edge("unit:main/db", "unit:main/web", "needs", "ready"),
        Edge("unit:main/web", "unit:main/report", "after", "failed"),
        Edge("topic:plc.raw", "unit:main/report", "starts"),
    ]


def test_a_long_chain_is_limited_to_nearby_units() -> None:
    chain = [Edge(str(number), str(number + 1), "needs") for number in range(100)]
    assert near(chain, "50", 2) == {"48", "49", "50", "51", "52"}


def test_a_common_dependency_keeps_the_graph_readable() -> None:
    star = [Edge("db", f"web{number}", "needs") for number in range(1000)]
    assert most_connected(star) == "db"
    assert len(near(star, "db", 2)) == NODES_MAX
