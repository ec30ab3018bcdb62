"""Validation that depends on the host, and how its errors propagate."""

import os
import re
import tempfile
from pathlib import Path

import pytest

from headworks.config import Checks, ConfigError, errors_of, load, render, validate
from headworks.errors import from_dict

HEAD = "platform: p\nservices:\n  web:\n    command: [sh]\n"


def messages(folder: Path, text: str, checks: Checks) -> list[str]:
    (folder / "platform.yaml").write_text(text)
    return [mistake.message for mistake in validate(folder, checks=checks)]


def test_nonexistent_cpus_are_reported(tmp_path: Path) -> None:
    count = os.cpu_count() or 1
    assert messages(tmp_path, HEAD + "    cpu_affinity: 0", Checks(machine=True)) == []
    assert messages(tmp_path, HEAD + f"    cpu_affinity: 0,{count}", Checks(machine=True)) == [
        f"CPU {count} does not exist"
    ]


def test_the_platforms_own_user_may_be_named_without_root(tmp_path: Path) -> None:
    text = HEAD + "    user: nobody"
    assert messages(tmp_path, text, Checks(machine=True, user="nobody")) == []
    assert messages(tmp_path, text, Checks(machine=True, root=True)) == []
    assert messages(tmp_path, text, Checks(machine=True, user="plc")) == [
        "`user:` requires the platform to run as root"
    ]


def test_a_program_inaccessible_to_its_user_causes_a_warning(tmp_path: Path) -> None:
    program = tmp_path / "closed/program"
    program.parent.mkdir(mode=0o700)
    program.write_text("#!/bin/sh")
    program.chmod(0o755)
    (tmp_path / "platform.yaml").write_text(HEAD.replace("sh", str(program)) + "    user: nobody")
    (warning,) = load(tmp_path, checks=Checks(machine=True, root=True)).warnings
    assert warning.message.startswith(f"user `nobody` cannot execute {program}: ")
    (tmp_path / "platform.yaml").write_text(HEAD + "    user: nobody")
    assert not load(tmp_path, checks=Checks(machine=True, root=True)).warnings


def test_certificates_unreadable_by_the_unit_user_cause_a_warning(tmp_path: Path) -> None:
    """Other users cannot enter tmp_path, so the file is elsewhere."""
    with tempfile.TemporaryDirectory() as directory:
        ca = Path(directory, "ca.pem")
        Path(directory).chmod(0o755)
        ca.write_text("-----BEGIN CERTIFICATE-----")
        text = f"engines: {{streams: {{servers: k1:9093, tls: {ca}}}}}\n{HEAD}    user: nobody"
        for mode, count in ((0o644, 0), (0o600, 1)):
            ca.chmod(mode)
            (tmp_path / "platform.yaml").write_text(text)
            result = load(tmp_path, checks=Checks(machine=True, root=True)).warnings
            assert len(result) == count
        assert result[0].message.startswith(f"user `nobody` cannot read {ca}")


def test_the_shebang_of_a_script_is_checked(tmp_path: Path) -> None:
    """For a missing interpreter, the kernel reports that the script is missing."""
    script = tmp_path / "report.sh"
    for text, expected in (
        ("#!/bin/sh\r\necho\r\n", "cannot execute `report.sh`: it has Windows line endings"),
        ("#!/no/such/shell -e\n", "cannot execute `report.sh`: interpreter /no/such/shell not found"),
        ("#! /bin/sh\n", ""),
        ("#!/usr/bin/env sh\n", ""),
        ("#!\n", ""),
    ):
        script.write_bytes(text.encode())
        script.chmod(0o755)
        errors = messages(tmp_path, HEAD.replace("[sh]", "[./report.sh]"), Checks(machine=True))
        assert errors == ([expected] if expected else []), text


def test_validation_can_skip_host_checks(tmp_path: Path) -> None:
    text = HEAD.replace("[sh]", "[no-such-program]") + "    user: no-such-user\n    directory: no/such/folder"
    assert messages(tmp_path, text, Checks()) == []
    assert len(messages(tmp_path, text, Checks(machine=True))) == 2  # a missing directory hides the program


def test_missing_and_world_readable_secrets_are_reported(tmp_path: Path) -> None:
    text = HEAD + '    env: {A: "${secret:db}", B: "${secret:other:-none}"}'
    checks = Checks(home=str(tmp_path))
    assert messages(tmp_path, text, checks) == ["secret `db` does not exist"]
    (tmp_path / "secrets").mkdir()
    (tmp_path / "secrets" / "db").write_text("x")
    (tmp_path / "secrets" / "db").chmod(0o640)
    assert messages(tmp_path, text, checks) == ["other users can read the secret `db`"]
    (tmp_path / "secrets" / "db").chmod(0o600)
    assert messages(tmp_path, text, checks) == []


def test_configuration_errors_round_trip_through_the_api(tmp_path: Path) -> None:
    (tmp_path / "platform.yaml").write_text(HEAD + "    nice: high\n    colour: red")
    with pytest.raises(ConfigError) as caught:
        load(tmp_path)
    arrived = from_dict(caught.value.to_dict())
    assert errors_of(arrived) == caught.value.errors
    assert render(arrived) == caught.value.render()
    assert (caught.value.exit_code, caught.value.code) == (2, "invalid_configuration")


def test_probe_programs_are_resolved_like_unit_programs(tmp_path: Path) -> None:
    """A typo would repeatedly stop a healthy service."""
    checks = Checks(machine=True)
    for key in ("ready", "health"):
        assert messages(tmp_path, HEAD + f"    {key}: {{exec: [true]}}", checks) == []
        assert messages(tmp_path, HEAD + f"    {key}: {{exec: [crul, -f]}}", checks) == ["program `crul` not found"]
        assert messages(tmp_path, HEAD + f"    {key}: {{exec: ['']}}", checks) == ["the program name is empty"]


def test_limits_above_the_maximum_are_refused_also_for_root(tmp_path: Path) -> None:
    """No kernel allows more open files than `fs.nr_open`; the message names the highest number."""
    for text, root in (("1000000000000", True), ("[10, unlimited]", True), ("1000000000000", False)):
        (tmp_path / "platform.yaml").write_text(HEAD + f"    limits: {{nofile: {text}}}")
        (mistake,) = validate(tmp_path, checks=Checks(machine=True, root=root))
        assert mistake.message == "the limit `nofile` exceeds the permitted maximum"
        assert re.match(r"allowed: at most \d+", mistake.hint)
    assert messages(tmp_path, HEAD + "    limits: {nofile: 100}", Checks(machine=True, root=True)) == []
