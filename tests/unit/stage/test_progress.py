"""The reported progress of a stage, and its connections in the graph."""

from headworks.cli.commands.graph import edges, tree
from headworks.cli.text import Display
from headworks.model.specs import UnitSpec
from headworks.model.stage.specs import StageSpec, units_of_group
from headworks.stage.delivery import Progress
from headworks.stage.interface import Backlog
from headworks.stage.reporter import state
from headworks.system.api.supervision.graph import Edge, configured

NOW = 1_700_000_000.0


def test_a_healthy_stage_reports_nothing() -> None:
    assert state("central", Progress(delivered=5, waiting=Backlog(3, NOW - 1)), NOW, 10) == ""


def test_a_backlog_is_reported_with_its_reason() -> None:
    away = Progress(waiting=Backlog(1234, NOW - 60), problem="cannot reach central")
    assert state("central", away, NOW, 10).startswith("1,234 records waiting for central, the oldest since ")
    assert state("central", away, NOW, 10).endswith("; central: cannot reach central")
    status = state("central", Progress(dead=1, late=2, lost=3), NOW, 10)
    assert "1 record for central dead-lettered" in status
    assert "2 records for central arrived after" in status and "3 records deleted" in status


def test_a_chain_is_a_part_of_the_graph() -> None:
    specs = [
        UnitSpec("main", "good", "service", ("x",), "/", stage=StageSpec("raw", ("good", "sqlite:x?table=t"))),
        UnitSpec("main", "up", "service", ("x",), "/", stage=StageSpec("good", ("kafka://k1/good",))),
    ]
    assert list(configured(specs)) == [
        Edge("topic:raw", "unit:main/good", "reads"),
        Edge("unit:main/good", "topic:good", "writes"),
        Edge("topic:good", "unit:main/up", "reads"),
    ]
    units = {spec.full_name: {"stage": {"source": spec.stage.source, "targets": spec.stage.targets}} for spec in specs}
    lines = tree(edges({"spec": {"units": units}}), Display(0.0, None, False, False))
    assert lines == ["good  raw → good, sqlite:x?table=t", "└─ up  through good: good → kafka://k1:9092/good"]
    assert "main/good" in units_of_group("main.good.to.sqlite.x.t")
