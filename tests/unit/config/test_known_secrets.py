"""Which values count as secrets, how long they are remembered, and how they are redacted."""

from pathlib import Path
from typing import Any

import msgspec
import pytest

from headworks.config import RunFacts, expand_unit
from headworks.config.known_secrets import KnownSecrets, load_redactor
from headworks.config.secret_history import CHANGES_MAX, FILE_BYTES_MAX, SecretHistory
from headworks.foundation.redact import MARK, Redactor, mask_variables
from headworks.home import Layout
from headworks.model.specs import EnvFile, Probe, UnitSpec

SECRET = "open-sesame"


def unit_with(**settings: Any) -> UnitSpec:
    return msgspec.structs.replace(UnitSpec("main", "web", "service", ("sh",), "/"), **settings)


def received(home: Path, unit: UnitSpec) -> tuple[str, ...]:
    return expand_unit(unit, RunFacts(str(home), "main/web#1", 0.0)).secrets


@pytest.fixture
def home(tmp_path: Path) -> Path:
    (tmp_path / Layout.SYSTEM_FOLDER).mkdir(parents=True)
    return tmp_path


@pytest.mark.parametrize(
    "settings",
    [
        *({"env": {name: SECRET}} for name in ("DB_PASS", "MYSQL_PWD", "APP_KEY", "WEBHOOK_URL", "PGPASSWORD")),
        {"env": {"DATABASE_URL": "postgresql://app:open%2Dsesame@db/shop"}},
        {"env": {"DATABASE": f"host=db password='{SECRET}'"}},
        {"command": ("app", "--password", SECRET)},
        {"command": ("app", f"--api-key={SECRET}")},
        {"command": ("sh", "-c", f"app --verbose --password '{SECRET}' | cat")},
        {"command": ("curl", "-H", f"Authorization: Bearer {SECRET}")},
        {"health": Probe("http", f"http://localhost/?a=b&token={SECRET}")},
        {"health": Probe("http", "http://localhost/", headers={"Authorization": f"Bearer {SECRET}"})},
    ],
)
def test_literal_secrets_are_known_before_and_after_the_first_run(home: Path, settings: dict[str, Any]) -> None:
    assert SECRET in load_redactor(home, [unit_with(**settings)]).secrets
    assert SECRET in received(home, unit_with(**settings))


def test_ordinary_settings_are_not_secrets(home: Path) -> None:
    (home / ".env").write_text("DB_HOST=db.internal\nWORKERS=1000\nDJANGO_SETTINGS_MODULE=shop.settings")
    unit = unit_with(
        command=("sh", "-c", 'app --password-file /etc/word --no-password shop --token "$TOKEN"'),
        env={"PWD": "/srv/shop", "BYPASS": "cache", "SORT_KEY": "name", "API": "http://localhost:8000/a@b"},
        env_file=(EnvFile(f"{home}/.env"),),
    )
    assert received(home, unit) == ()


@pytest.mark.parametrize("reference", ["${secret:check}", "${file:HOME/secrets/check}"])
def test_probe_headers_are_recorded_and_masked(home: Path, reference: str) -> None:
    (home / "secrets").mkdir()
    (home / "secrets/check").touch(0o600)
    (home / "secrets/check").write_text(SECRET)
    unit = unit_with(health=Probe("http", "http://localhost/", headers={"X": reference.replace("HOME", str(home))}))
    assert received(home, unit) == (SECRET,)
    assert mask_variables(msgspec.to_builtins(unit))["health"]["headers"] == {"X": MARK}


def test_secrets_of_runs_from_before_the_history_survive_rotation(home: Path) -> None:
    (home / "word").write_text(SECRET)
    units = [unit_with(env={"A": f"${{file:{home}/word}}"})]
    KnownSecrets(home, lambda: units).record_configured()
    (home / "word").write_text("rotated")
    assert load_redactor(home, units).known(f"{SECRET} rotated") == f"{MARK} {MARK}"


def test_a_recorded_secret_invalidates_the_cache(home: Path) -> None:
    known = KnownSecrets(home, list)
    assert known.redactor().known(SECRET) == SECRET
    SecretHistory(home).record("main/web", [SECRET])
    assert known.redactor().known(SECRET) == MARK


def test_the_history_is_private_and_survives_a_torn_write(home: Path) -> None:
    path = home / Layout.SECRET_HISTORY
    SecretHistory(home).record("main/web", ["first"])
    path.write_bytes(path.read_bytes() + b'\n["main/web", ["to')
    SecretHistory(home).record("main/web", ["second"])
    assert SecretHistory(home).values() == {"first", "second"}
    assert path.stat().st_mode & 0o777 == 0o600


def test_a_short_lived_token_evicts_only_its_own_values(home: Path) -> None:
    history, tokens = SecretHistory(home), [f"token-{number}" for number in range(CHANGES_MAX + 2)]
    history.record("main/db", [SECRET])
    for token in tokens:
        history.record("main/web", ["stable", token])
    assert SecretHistory(home).values() == {SECRET, "stable", *tokens[2:]}


def test_the_history_has_a_size_limit(home: Path) -> None:
    history = SecretHistory(home)
    for letter in "abcd":
        history.record(f"main/{letter}", [letter * (FILE_BYTES_MAX // 3)])
    assert {value[0] for value in history.values()} == {"c", "d"}


def test_no_fragment_remains_after_overlap_or_truncation() -> None:
    redactor = Redactor([SECRET, "sesame-street", "redact"])
    assert redactor.known("a open-sesame-street b") == f"a {MARK} b"
    assert redactor.excerpt(f"is {SECRET}".encode(), 8) == f"is {MARK[:5]}"


def test_a_password_that_equals_a_name_leaves_identifiers_intact() -> None:
    response = {"run": "shop/web#1", "output": ["shop"], "env": {"name": "shop"}}
    assert Redactor(["shop"]).cleaned(response) == {"run": "shop/web#1", "output": [MARK], "env": {"name": MARK}}


def test_a_response_hides_readings_that_equal_a_secret() -> None:
    response = {"pid": 4711, "values": [{"value": 4711.0}, {"value": 47110}, {"values": [1, 4711]}]}
    expected = {"pid": 4711, "values": [{"value": MARK}, {"value": 47110}, {"values": [1, MARK]}]}
    assert Redactor(["4711"]).cleaned_response(response) == expected
