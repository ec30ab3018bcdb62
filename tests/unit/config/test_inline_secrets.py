"""Passwords that were written into a configuration are not printed."""

import json
from pathlib import Path

import pytest

from headworks.cli.main import main
from headworks.config import ConfigError, load
from headworks.config.inline_secrets import mask_line, mask_settings

PASSWORD = "hunter22"


@pytest.mark.parametrize(
    "line",
    [
        "to: rest:https://me:SECRET@nas.test/plant",
        "to: 'smtp://me:SECRET@mail.test?to=ops@example.org'",
        "to: postgresql://me:SECRET@db/plant?table=a",
        "from: https://api.test/now#every=1h&token=SECRET",
        "from: https://api.test#client_id=a&client_secret=SECRET&scope=b",
        "to: https://hooks.slack.com/services/SECRET",
        "env: {B2_ACCOUNT_KEY: SECRET, A: b}",
        "  RESTIC_PASSWORD: 'SECRET'  # comment",
        '{"password": "SECRET"}',
        "command: [run, --password, SECRET, --verbose]",
        "command: [run, --password=SECRET, --verbose]",
        "headers: {Authorization: Bearer SECRET}",
    ],
)
@pytest.mark.parametrize("password", [PASSWORD, "p-4_x/y"])
def test_only_the_password_of_a_line_is_masked(line: str, password: str) -> None:
    masked = mask_line(line.replace("SECRET", password + "0"))[0]
    expected = line.replace("Bearer ", "*******").replace("SECRET", "*" * (len(password) + 1))
    assert masked == expected


@pytest.mark.parametrize("password", ["123/x", "123/", "1883?x", "80#x", "12/3?x"])
def test_a_password_that_begins_like_a_port_is_refused_and_hidden(
    tmp_path: Path, password: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HEADWORKS_HOME", str(tmp_path / "home"))
    stage = f"{{from: 'mqtts://ann.lee:{password}@hub.test/plant', to: raw}}"
    (tmp_path / "platform.yaml").write_text(f"platform: p\ntopics: {{raw: {{}}}}\nstages: {{s: {stage}}}\n")
    assert main(["validate", str(tmp_path)])
    output = "".join(capsys.readouterr())
    assert "a literal password" in output and password not in output


@pytest.mark.parametrize(
    "line",
    [
        "to: http://localhost:8000/users/@me",
        "to: http://10.0.0.5:8000/users/@me",
        "to: https://api.test:8443/in?from=ops@example.org",
        "to: smtp://${env:USER}:${secret:mail}@mail.test:587?to=ops@example.org",
        "to: smtp://mail.test:${port}?to=ops@example.org",
        "from: https://api.test:8443/now#token=${secret:api}&token_url=https://login.test",
        "sasl: {password: '${file:kafka.password}'}",
        "secrets: {api_token: generate}",
        "env: {PASSWORD_FILE: /run/word}",
        "to: sqlite:plant.db?key=device_id",
    ],
)
def test_references_and_other_values_stay_visible(line: str) -> None:
    assert mask_line(line) == (line, [])


def test_masking_preserves_the_structure_of_a_spec() -> None:
    spec = {"secret": "db.admin", "command": ["run", "--token", PASSWORD, "x"], "env": {"PGPASSWORD": PASSWORD, "A": 1}}
    assert mask_settings(spec) == json.loads(json.dumps(spec).replace(PASSWORD, "‹redacted›"))


@pytest.mark.parametrize("options", [[], ["--json"]])
def test_errors_and_the_text_of_hw_config_hide_passwords(
    tmp_path: Path, options: list[str], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HEADWORKS_HOME", str(tmp_path / "home"))
    valid = "platform: test\ntopics: {raw: {}}\n"
    valid += f"services: {{poll: {{command: [sh], env: {{URL: 'https://me:{PASSWORD}@api.test/'}}}}}}\n"
    invalid = (
        f"alerts: {{to: 'https://me:{PASSWORD}@chat.test'}}\n"
        f"outbound: {{proxy: 'http://me:{PASSWORD}@proxy.test:3128'}}\n"
        f"tasks: {{a: 'run --password={PASSWORD}', b: {{command: [b], timeout: 'redis://:{PASSWORD}@cache'}}}}\n"
    )
    for command, text, fails in (("config", valid, False), ("validate", valid + invalid, True)):
        (tmp_path / "platform.yaml").write_text(text)
        assert bool(main([command, str(tmp_path), *options])) == fails
        output = "".join(capsys.readouterr())
        is_read_by_program = command == "config" and "--json" in options
        assert "https://me:" in output and (PASSWORD in output) == is_read_by_program
    (tmp_path / "platform.yaml").write_text(f"platform: test\nenv: {{API_TOKEN: {PASSWORD}, [\n")
    assert main(["validate", str(tmp_path), *options]) and PASSWORD not in "".join(capsys.readouterr())


def test_a_literal_password_of_a_stage_or_backup_is_refused(tmp_path: Path) -> None:
    (tmp_path / "platform.yaml").write_text(
        f"platform: test\nbackup: {{to: 'rest:https://me:{PASSWORD}@nas.test/plant'}}\ntopics: {{raw: {{}}}}\n"
        f"stages:\n  a: {{from: raw, to: ['https://api.test/#token={PASSWORD}']}}\n"
        "  b: {from: raw, to: 'https://api.test/#token=${secret:api}'}\n"
        f"  c: {{from: raw, to: c, sql: from records, lookup: {{t: 'postgresql://u:{PASSWORD}@db/x?table=t'}}}}\n"
    )
    with pytest.raises(ConfigError) as raised:
        load(tmp_path)
    assert [error.line for error in raised.value.errors if "literal password" in error.message] == [2, 5, 7]
    assert not any(PASSWORD in error.render() for error in raised.value.errors)
