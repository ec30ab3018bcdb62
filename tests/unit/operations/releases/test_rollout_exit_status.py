"""The exit status of a failed cluster deployment, while the node does not list the cluster's releases yet."""

from types import SimpleNamespace

import pytest

from headworks.exit_codes import Exit
from headworks.operations.releases.rollout import exit_code


@pytest.mark.parametrize(
    ("outcome", "status"),
    [({"rolled_back": True}, Exit.ROLLED_BACK), ({"has_place": False}, Exit.NO_PLACE), ({}, Exit.FAILED)],
)
def test_the_request_outcome_determines_the_exit_status(outcome, status) -> None:
    client = SimpleNamespace(fetch=lambda *_: {"releases": [{"name": "1", "state": "current"}]})
    request = {"status": "failed", "args": {"release": "2", **outcome}}
    assert exit_code(None, client, "shop", request) == status
