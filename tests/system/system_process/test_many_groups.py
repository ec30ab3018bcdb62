"""Pages of topics and groups stay quick when there are very many groups."""

import time

import pytest

from headworks.streams.client.connect import connect
from support.platform import running


@pytest.mark.slow
@pytest.mark.alone
def test_pages_of_ten_thousand_groups_take_much_less_than_a_request_for_each() -> None:
    with running() as platform:
        with connect(platform.call("POST", "/v1/topics")[1]["bootstrap"]) as client:
            for number in range(50):
                client.create_topic(f"topic-{number:02}", 1, {})
            began = time.monotonic()
            for number in range(10_000):
                client.commit_offsets(f"group-{number:05}", {(f"topic-{number % 50:02}", 0): 0})
            each_s = time.monotonic() - began
        for page in ("records", "records?filter=topic-07", "records?sort=lag", "groups", "groups?sort=lag"):
            began = time.monotonic()
            platform.get(f"/v1/{page}")
            print(f"{page}: {(took_s := time.monotonic() - began):.2f} s; the commits: {each_s:.2f} s")
            assert took_s < each_s / 4, page
