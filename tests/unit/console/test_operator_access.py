"""Only operators can change anything. The platform is down, so a request that is let through fails differently."""

from pathlib import Path

import pytest

from support.console_application import call

CHANGES = (
    "/api/v1/dead-letters/raw",
    "/preview",
    *(f"/api/v1/{path}" for path in ("alerts/a", "acknowledgements", "silences", "silences/1", "retirements")),
)
ORIGIN = "http://localhost"


@pytest.mark.parametrize("path", CHANGES)
def test_a_change_needs_a_login_and_an_origin(tmp_path: Path, path: str) -> None:
    assert call(tmp_path, "POST", path, origin=ORIGIN)[0] == 401
    assert call(tmp_path, "POST", path, authorization="")[0] == 401
    assert call(tmp_path, "POST", path, user="alice")[1]["code"] == "bad_origin"


def test_a_command_needs_an_operator(tmp_path: Path) -> None:
    """The system process checks the roles of API requests."""
    assert call(tmp_path, "POST", "/preview", user="alice", origin=ORIGIN)[1]["code"] == "bad_body"
    status, error = call(tmp_path, "POST", "/preview", user="bob", origin=ORIGIN)
    assert (status, error["code"]) == (403, "viewer")
    assert "bob has read-only access" in error["message"] and "operator" in error["hint"]


@pytest.mark.parametrize("topic", [None, 7, "", "a b", "../a"])
def test_a_command_needs_a_valid_name(tmp_path: Path, topic: object) -> None:
    assert call(tmp_path, "POST", "/preview", {"stage": topic}, user="alice", origin=ORIGIN)[1]["code"] == "bad_body"


def test_the_alert_list_needs_a_login_and_a_valid_query(tmp_path: Path) -> None:
    assert call(tmp_path, "GET", "/alerts")[0] == 401
    assert "limit" in call(tmp_path, "GET", '/alerts?query={"limit":0}', user="bob")[1]["message"]
