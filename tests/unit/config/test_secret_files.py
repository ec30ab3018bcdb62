"""Version records of secrets, and the rules for replacing a copy."""

from pathlib import Path

import pytest

from headworks.config.secret_files import SecretFiles, check_name, check_value
from headworks.config.secrets import referenced_secrets
from headworks.errors import Refused
from headworks.model.access.secrets import SecretCopy, SecretVersion, next_version, status_of, successor

OLD, NEW, UNRELATED = (SecretCopy(True, SecretVersion(*key)) for key in ((1, "a"), (2, "a"), (3, "b")))
MISSING, LOCAL, REMOVED = SecretCopy(), SecretCopy(True), SecretCopy(False, SecretVersion(4, "a", removed=True))


@pytest.mark.parametrize(
    ("own", "others", "expected", "status"),
    [
        (OLD, [NEW, UNRELATED], NEW.version, "outdated"),
        (OLD, [REMOVED], REMOVED.version, "outdated"),
        (NEW, [OLD, LOCAL], None, "shared"),
        (NEW, [UNRELATED], None, "conflict"),
        (LOCAL, [NEW], None, "local"),
        (MISSING, [OLD, NEW], NEW.version, "missing"),
        (MISSING, [NEW, UNRELATED], None, "missing"),
        (REMOVED, [NEW], None, "missing"),
    ],
)
def test_the_successor_and_status_of_a_secret_depend_on_other_nodes(
    own: SecretCopy, others: list[SecretCopy], expected: SecretVersion | None, status: str
) -> None:
    assert (successor(own, others), status_of(own, others)) == (expected, status)


def test_a_slow_clock_still_yields_a_newer_version() -> None:
    assert next_version([OLD, NEW], 0.0, "unused") == SecretVersion(3, "a")


def test_a_manual_edit_makes_a_secret_local(tmp_path: Path) -> None:
    files = SecretFiles(tmp_path)
    files.write("db", "old", OLD.version)
    files.write("db", "new", NEW.version)
    files.generate("db")
    assert files.read_shared("db") == (NEW.version, "new")
    (tmp_path / "secrets/db").write_text("old")
    assert files.copy("db") == LOCAL and files.read_shared("db") == (None, None)


@pytest.mark.parametrize("name", ["", "../db", ".versions", "db=value", "n" * 256])
def test_invalid_secret_names_are_refused(name: str) -> None:
    with pytest.raises(Refused):
        check_name(name)


def test_invalid_secret_values_are_refused() -> None:
    for value in ("\n", "a\0b", "\udcff", "x" * 65_537):
        with pytest.raises(Refused):
            check_value("db", value)


def test_references_include_defaults_but_not_escapes() -> None:
    assert referenced_secrets({"A": "${secret:a:-${secret:b}} $${secret:c}"}) == {"a", "b"}
