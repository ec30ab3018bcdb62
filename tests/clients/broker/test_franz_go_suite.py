"""franz-go's test suite against our broker: a sample by default, and all applicable tests with `KGO_TESTS=.`.

docs/topics/kafka-clients.md explains the exclusions.
"""

import os
import re

import pytest

from support.broker_server import Running
from support.foreign_clients import BUILD_S, FETCH_S, RUN_S, fetch_franz_gos_tests

RECORDS = os.environ.get("KGO_TEST_RECORDS", "10000")  # upstream uses 500,000
SOME = "^(TestGroupETL|TestTxnEtl|TestIssue.*|TestPause.*|TestConsumeRegex|TestPooling|TestClient_Produce.*)$"
CHOSEN = os.environ.get("KGO_TESTS", SOME)
ALWAYS = {"TestGroupETL", "TestTxnEtl"}  # the chains, in any choice
SOURCES = "TestOptValuesCoversEveryOption"  # inspects the client's source and uses no broker
NEW_PROTOCOL = "Test848RegexBrokerResolves"  # needs a broker that resolves patterns itself (KIP-848)


@pytest.mark.slow
@pytest.mark.timeout(FETCH_S + BUILD_S + RUN_S)
def test_the_franz_go_suite_passes(broker: Running) -> None:
    """The most revealing tests: chains of groups and transactions that pass records on during rebalances."""
    tests = fetch_franz_gos_tests()
    if tests is None:
        pytest.skip("the client's packages cannot be fetched here")
    settings = {"KGO_SEEDS": broker.address, "KGO_TEST_RF": "1", "KGO_TEST_RECORDS": RECORDS, "KGO_LOG_LEVEL": "none"}
    done = tests.run(
        broker.address,
        "-test.v",
        "-test.run",
        CHOSEN,
        "-test.skip",
        f"{SOURCES}|{NEW_PROTOCOL}",
        "-test.parallel",
        "4",
        "-test.timeout",
        f"{RUN_S}s",
        **settings,
    )
    assert done.returncode == 0, "\n".join([done.stdout[-5000:], *re.findall(r".*\n *--- FAIL.*", done.stdout)])
    assert {*re.findall(r"--- PASS: (\w+)", done.stdout)} >= ALWAYS, done.stdout[-5000:]
