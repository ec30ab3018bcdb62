"""Commands on a node that has joined a cluster and has no configuration of its own."""

import pytest

from support.cli import site
from support.ports import free_port


@pytest.mark.slow
def test_a_stage_of_another_node_is_not_found() -> None:
    with site() as first, site() as second:
        first.up("topics: {raw: {}}\nstages: {archive: {from: raw, to: copy}}\n")
        invite = first.hw("node", "invite", "--node", "first", "--address", f"127.0.0.1:{free_port()}", "--json")
        token = invite.good().json["word"]
        second.hw("node", "join", token, "--node", "second", "--address", f"127.0.0.1:{free_port()}").good()
        for command in (
            ("query", "select * from archive"),
            ("stage", "try", "archive"),
            ("stage", "replay", "archive", "--from", "earliest"),
        ):
            result = second.hw(*command)
            assert result.code == 4 and "cannot find the" in result.err, result.err
