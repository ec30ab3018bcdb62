"""The station example on Windows."""

import json

from support.ports import free_port
from support.waiting import wait_for
from support.windows_site import WindowsSite
from support.wine import PYTHON


def test_the_station_collects_archives_and_raises_its_alarm(windows: WindowsSite) -> None:
    windows.hw("init", "--example", "plant")
    windows.project /= "plant"
    configuration = (windows.project / "platform.yaml").read_text().replace("15502", str(free_port()))
    windows.write("platform.yaml", configuration.replace("merge=daily", "merge=daily&every=2s"))
    assert "passed" in windows.hw("test").stdout

    windows.hw("up", "--wait")
    windows.hw("run", "storm")
    wait_for(lambda: "high-level" in windows.hw("alert", "ls").stdout, "the alarm", timeout_s=120)
    wait_for(lambda: list(windows.home.rglob("*.parquet")), "an archived file")
    assert "pump-3" in windows.hw("run", "report").stdout
    assert "pump-3" in windows.hw("values", "ls").stdout
    assert "pump-3" in windows.hw("stage", "try", "averages").stdout
    request = json.dumps({"topic": "readings", "history": True, "selection": {"fields": ["level"]}})
    arguments = "-m", "headworks.historian.charts", windows.home, "UTC", "scratch"
    chart = windows.run(PYTHON, *arguments, stdin=f"chart {len(request)}\n{request}" * 5)
    assert '"pump-3"' in chart.stdout and '"warning":""' in chart.stdout
