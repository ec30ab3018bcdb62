"""The requests of a new stage do not grow with the number of stages beside it."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.errors import Unavailable
from headworks.stage.kafka.chain import Chain, Handover
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.protocol.groups import OffsetFetch
from support.inside import Inside

OTHERS = {f"main.s{number}.to.out{number}": "raw" for number in range(50)}
NEW = "main.new.to.clean"


@pytest.fixture
def client(tmp_path: Path) -> Iterator[EmbeddedClient]:
    with Inside(tmp_path) as broker, broker.cluster() as client:
        for topic in ("raw", "clean"):
            client.create_topic(topic, 1, {})
        yield client


def fetched_groups(client: EmbeddedClient, wiring: dict[str, str], patch: pytest.MonkeyPatch) -> list[int]:
    """Join as `NEW`, and return the number of groups in each request for offsets."""
    counts = list[int]()
    ask = client.ask

    def counting_ask(api, request, *more, **options):
        if api is OffsetFetch:
            counts.append(len(request.groups) or 1)
        return ask(api, request, *more, **options)

    patch.setattr(client, "ask", counting_ask)
    assert Handover(client, NEW, "raw", Chain("newest", wiring=lambda: wiring)).join("") == ({}, "newest")
    return counts


def test_a_new_branch_reads_only_its_own_offsets(client: EmbeddedClient, monkeypatch: pytest.MonkeyPatch) -> None:
    assert fetched_groups(client, {**OTHERS, NEW: "raw"}, monkeypatch) == [1]


def test_a_stage_with_a_reader_fetches_all_others_at_once(
    client: EmbeddedClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    wiring = {**OTHERS, NEW: "raw", "main.next.to.end": "clean"}
    assert fetched_groups(client, wiring, monkeypatch) == [1, len(wiring) - 1]


def test_a_new_branch_waits_for_a_stage_that_is_leaving_its_target(client: EmbeddedClient) -> None:
    """The leaving stage would otherwise drain the records that the new one writes again."""
    client.commit_offsets("main.moved.to.end", {("clean", 0): 0}, "stage id")
    wiring = {NEW: "raw", "main.moved.to.end": "raw"}
    with pytest.raises(Unavailable, match=r"waiting for main\.moved\.to\.end"):
        Handover(client, NEW, "raw", Chain(wiring=lambda: wiring)).join("")
