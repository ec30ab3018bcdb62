"""A node stores a shared secret that another node sends only if that loses no value."""

from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from headworks.errors import Conflict
from headworks.model.access.secrets import SecretVersion
from headworks.system.assemble import assemble
from headworks.system.secrets.distribution import SecretDistribution, SecretTransfer
from support.store import asynchronous


@asynchronous
async def test_a_delayed_or_unrelated_transfer_does_not_replace_a_secret(tmp_path: Path) -> None:
    async with AsyncExitStack() as parts:
        secrets = SecretDistribution(await assemble(tmp_path, parts))
        await secrets.store("token", SecretTransfer(SecretVersion(2, "a"), "second"))
        for version, message in ((SecretVersion(1, "a"), "newer value"), (SecretVersion(3, "b"), "separately")):
            with pytest.raises(Conflict, match=message):
                await secrets.store("token", SecretTransfer(version, "other"))
        assert secrets.files.read_shared("token")[1] == "second"
        await secrets.store("token", SecretTransfer(SecretVersion(3, "a"), "third"))
        assert secrets.files.read_shared("token")[1] == "third"
