"""The parts of a PM2 import that depend on the machine or on the options of `hw import`."""

import os
from pathlib import Path

import pytest

from headworks.config.importers import convert


@pytest.mark.parametrize(("instances", "count"), [("-2", "6"), ("'-1'", "7"), ("-9", "1"), ("3", "3")])
def test_instance_counts_can_leave_cpus_free(
    instances: str, count: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "cpu_count", lambda: 8)
    file = tmp_path / "ecosystem.config.js"
    file.write_text(f"module.exports = {{apps: [{{name: 'web', script: 'web.js', instances: {instances}}}]}}")
    cluster = f"command: [node, -e, '${{cluster}}', '{count}', --, web.js]"
    assert (cluster if count != "1" else "command: [node, web.js]") in convert(file).text


def test_the_chosen_environment_wins_regardless_of_position(tmp_path: Path) -> None:
    file = tmp_path / "ecosystem.config.js"
    own, shared = "env_production: {MODE: 'live'}", "env: {MODE: 'test', SITE: 'north'}"
    for parts in (f"{own}, {shared}", f"{shared}, {own}"):
        file.write_text(f"module.exports = {{apps: [{{name: 'web', script: 'web.js', {parts}}}]}}")
        assert "env: {MODE: live, SITE: north}" in convert(file, environment="production").text
