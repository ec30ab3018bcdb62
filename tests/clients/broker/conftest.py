"""Servers for client tests: an embedded broker per module and one shared Apache Kafka. Topics are never reused."""

import itertools
import shutil
from collections.abc import Iterator

import pytest

from support.apache import FIRST_S, apache, why_not
from support.broker_server import Running, Wire, running
from support.ports import own_folder

OTHERS_CLIENTS = ("test_admin.py", "test_contract.py")  # on Apache Kafka these validate the tests, not Headworks
_numbers = itertools.count()


@pytest.hookimpl(tryfirst=True)  # before pytest selects by marker
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Any test of Apache Kafka may be the first one in its process, which has to wait for the server."""
    for item in items:
        if item.path.name in OTHERS_CLIENTS and "[apache" in item.name:
            item.add_marker(pytest.mark.slow)
        names = {"kafka", "programs"} & {*getattr(item, "fixturenames", ())}
        if (names or "[apache" in item.name) and item.get_closest_marker("timeout") is None:
            item.add_marker(pytest.mark.timeout(FIRST_S))


@pytest.fixture(scope="module")
def broker() -> Iterator[Running]:
    home = own_folder()
    with running(home) as started:
        yield started
        assert "Traceback" not in started.errors()
    shutil.rmtree(home, ignore_errors=True)


@pytest.fixture
def wire(broker: Running) -> Iterator[Wire]:
    with Wire(broker.address) as connected:
        yield connected


@pytest.fixture(scope="package")
def kafka() -> Iterator[str]:
    if why_not():
        pytest.skip(why_not())
    with apache() as address:
        yield address


@pytest.fixture(scope="module", params=["headworks", "apache"])
def address(request: pytest.FixtureRequest) -> str:
    """The embedded broker, then Apache Kafka as the reference for the expected behaviour."""
    if request.param == "apache":
        bootstrap: str = request.getfixturevalue("kafka")
        return bootstrap
    broker: Running = request.getfixturevalue("broker")
    return broker.address


@pytest.fixture
def place(address: str, request: pytest.FixtureRequest) -> str:
    """`address` in the form that our clients accept, with a scheme for an external cluster."""
    return address if request.node.callspec.params["address"] == "headworks" else f"kafka://{address}"


@pytest.fixture
def name(request: pytest.FixtureRequest) -> str:
    """A name that is unique to this test."""
    return f"{request.node.originalname.removeprefix('test_')}-{next(_numbers)}"
