"""An imported Copo configuration, whose processes share data over the named pipe."""

import json
from collections.abc import Iterator

import pytest

from support.waiting import wait_for
from support.windows_site import WindowsSite, windows_site
from support.wine import Wine

COPO = r"""
[application]
name = "plant"

[[processes]]
name = "measure"
executable_path = "python"
file_path = 'my scripts\measure.py'
trigger_type = "OnStart"

[[processes]]
name = "append"
executable_path = "python.exe"
file_path = 'my scripts\append.py'
depends_on = ["measure"]
trigger_type = "DependenceFinish"

[[processes]]
name = "report"
executable_path = "python"
file_path = 'my scripts\report.py'
depends_on = ["append"]
trigger_type = "DependenceFinish"
"""
PROGRAMS = {
    "measure": r"""
        from headworks import unit

        unit.shared("levels").append("Süd\n\x1a")
    """,
    # Only the documented protocol, as a program in another language would use it.
    "append": r"""
        import os

        name, token, reply = open(os.environ["HEADWORKS_SOCKET"], "rb").readlines()
        assert name.startswith(b"\\\\.\\pipe\\")
        with open(name.strip(), "r+b", buffering=0) as pipe:
            pipe.write(token)
            assert pipe.readline() == reply
            pipe.write(
                b"POST /v1/self/shared/levels HTTP/1.1\r\nHost: headworks\r\nContent-Length: 4\r\n"
                b"Authorization: Bearer %s\r\n\r\nNord" % os.environ["HEADWORKS_TOKEN"].encode()
            )
            assert pipe.readline().startswith(b"HTTP/1.1 20")
    """,
    "report": """
        import json
        from headworks import unit

        with open("report.json", "w") as file:
            json.dump([record.data.decode() for record in unit.shared("levels").read().records], file)
    """,
}
CLIENT = r"""
    import sys

    name, token, _ = open(sys.argv[1], "rb").readlines()
    greeting = {"correct": token, "wrong": 64 * b"0" + b"\n", "absent": b""}[sys.argv[2]]
    with open(name.strip(), "r+b", buffering=0) as pipe:
        pipe.write(greeting + b"GET /v1/units HTTP/1.1\r\nHost: headworks\r\nAccept: */*\r\nConnection: close\r\n\r\n")
        print(pipe.read().decode(), end="")
"""


@pytest.fixture(scope="module")
def plant(wine: Wine) -> Iterator[WindowsSite]:
    with windows_site(wine) as site:
        site.write("copo.toml", COPO)
        for name, text in PROGRAMS.items():
            site.write(f"my scripts/{name}.py", text)
        site.write("platform.yaml", site.hw("import", "copo.toml").stdout)
        site.hw("up", "--wait")
        yield site


def test_the_processes_share_data(plant: WindowsSite) -> None:
    assert wait_for(lambda: json.loads((plant.project / "report.json").read_text())) == ["Süd\n\x1a", "Nord"]


def test_a_client_without_the_token_is_refused(plant: WindowsSite) -> None:
    address = plant.home / "runtime/system/sock"
    assert plant.python(CLIENT, address, "absent") == ""
    assert plant.python(CLIENT, address, "wrong") == ""
    assert "measure" in plant.python(CLIENT, address, "correct")
