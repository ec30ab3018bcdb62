"""One broker per test module. Each test uses its own topics."""

from collections.abc import Iterator

import pytest

from support.broker_server import Running, running
from support.ports import own_folder


@pytest.fixture(scope="module")
def broker() -> Iterator[Running]:
    with running(own_folder()) as server:
        yield server
