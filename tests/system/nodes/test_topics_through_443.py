"""Records between two machines with a network of their own, behind firewalls that let in port 443 only."""

from __future__ import annotations

from pathlib import Path

import pytest
from test_boot_sh import HOME, join, kit, listening, pair  # noqa: F401

from support.debian_machines import traffic
from support.node_topics import WRITER, lines
from support.waiting import wait_for

PLATFORM = f"""
version: 1
platform: headworks
topics: {{numbers: {{}}}}
services:
  writer: {{command: [python, /srv/own/writer.py, numbers], directory: /{HOME}, ready: spawned}}
"""


@pytest.mark.nightly
@pytest.mark.timeout(900)
def test_S3_N5_records_pass_port_443_and_none_is_lost_or_doubled_without_the_cable(
    tmp_path: Path,
    kit: Path,  # noqa: F811
) -> None:
    with pair(tmp_path, kit) as (first, second):
        site, acknowledged = second.root / "srv/own", second.root / HOME / "acknowledged"
        with traffic(first) as seen:
            join(first, second)
            site.mkdir()
            (site / "platform.yaml").write_text(PLATFORM)
            (site / "writer.py").write_text(WRITER)
            second.run("hw up /srv/own -d")
            wait_for(lambda: len(lines(acknowledged)) > 20, "records")
            first.run("ip link set eth0 down")
            wait_for(lambda: "the topics are on node1: cannot reach" in second.run("hw status || true"), "the reason")
            before = len(lines(acknowledged))
            first.run("ip link set eth0 up")
            wait_for(lambda: len(lines(acknowledged)) > before + 20, "more records")
            (second.root / HOME / "enough").touch()
            wait_for((second.root / HOME / "done").exists, "the last record")
            for machine in (first, second):
                assert machine.run("hw topic tail numbers --from earliest --raw").split() == lines(acknowledged)
                assert listening(machine) == {"0.0.0.0:443", "[::]:443"}
        assert seen == {"tcp 443"} and not (second.root / HOME / "data").exists()
