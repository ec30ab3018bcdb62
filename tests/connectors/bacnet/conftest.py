"""One Node.js process per test module. Each test starts its own devices."""

from collections.abc import Iterator

import pytest

from support.node_bacnet import NodeBacnet, node_bacnet


@pytest.fixture(scope="module")
def devices(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeBacnet]:
    with node_bacnet(tmp_path_factory.mktemp("bacnet")) as process:
        yield process
