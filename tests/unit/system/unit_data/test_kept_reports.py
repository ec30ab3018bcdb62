"""Reports of marked runs are kept, however many runs follow."""

from headworks.system.unit_data.unit_reports import KEPT, Report, Reports, merged


def test_reports_of_marked_runs_survive_all_rings() -> None:
    old = [Report(0.0, kind, "main/web#3", "x" * 1000, f"{kind}3") for kind in ("own", "exit", "resources")]
    many = [Report(1.0, kind, "main/web#4", "x" * 50_000, f"{kind}{n}") for kind in ("own", "exit") for n in range(150)]
    reports = merged(Reports(0.0, old), many, {3}).reports
    assert [report.id for report in reports[:3]] == ["own3", "exit3", "resources3"]
    assert sum(report.kind == "own" for report in reports[3:]) <= KEPT["own"]
    assert not any(report.run == "main/web#3" for report in merged(Reports(0.0, old[:2]), many).reports)
