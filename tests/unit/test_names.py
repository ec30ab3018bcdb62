"""Name resolution for commands, API requests and sessions."""

import pytest

from headworks.errors import NotFound, Refused
from headworks.names import (
    abbreviations,
    app_of,
    instance_of,
    is_instance,
    number_of,
    resolve,
    resolve_all,
    resolve_one,
    run_number,
    short,
    spellings,
    split_node,
    unit_of,
)

KNOWN = [
    "main/mail",
    "main/web.1",
    "main/web.2",
    "main/web-cache",
    "main/report",
    "shop/web",
    "shop/till.10",
    "shop/till.1",
]


@pytest.mark.parametrize(
    ("word", "means"),
    [
        ("main/web.2", ["main/web.2"]),
        ("web.2", ["main/web.2"]),
        ("web", ["main/web.1", "main/web.2"]),  # `main` is implied, and a full name wins over a prefix
        ("shop/web", ["shop/web"]),
        ("web-", ["main/web-cache"]),
        ("rep", ["main/report"]),
        ("mai", ["main/mail"]),  # and not all of `main/`
        ("till", ["shop/till.10", "shop/till.1"]),
        ("till.1", ["shop/till.1"]),
        ("ti.1", ["shop/till.1"]),
        ("shop/t.10", ["shop/till.10"]),
        ("we.2", ["main/web.2"]),  # only one unit with this prefix has a second instance
        ("report#12", ["main/report"]),
        ("web.1#3", ["main/web.1"]),
    ],
)
def test_a_short_name_resolves_to_one_unit(word: str, means: list[str]) -> None:
    assert list(resolve(word, KNOWN)) == means


def test_an_ambiguous_prefix_is_refused_with_its_candidates() -> None:
    with pytest.raises(Refused) as error:
        resolve("we", KNOWN)
    assert error.value.hint == "use one of web, web-cache, shop/web"
    assert error.value.detail["candidates"] == ["main/web", "main/web-cache", "shop/web"]


@pytest.mark.parametrize("word", ["nope", "", "web.3", "main", "main/.1", "/web", "web."])
def test_an_unknown_name_raises_not_found(word: str) -> None:
    with pytest.raises((NotFound, Refused)):
        resolve(word, KNOWN)


def test_a_removed_instance_does_not_resolve_to_another_unit() -> None:
    known = ["main/web.1", "main/web.2", "main/web-cache.3"]
    with pytest.raises(NotFound, match="web has no instance 3"):
        resolve("web.3", known)
    assert resolve("web-.3", known) == ("main/web-cache.3",)


def test_a_removed_unit_does_not_resolve_to_another_unit() -> None:
    known = ["main/db-backup", "main/web"]
    assert resolve("db", known) == ("main/db-backup",)
    for word in ("db", "main/db", "db.1"):
        with pytest.raises(NotFound, match="the unit was removed"):
            resolve(word, known, {"db", "main/db"}.__contains__)
    assert resolve("web", known, {"web"}.__contains__) == ("main/web",)


def test_a_misspelt_name_gets_a_suggestion() -> None:
    with pytest.raises(NotFound) as error:
        resolve("reprot", KNOWN)
    assert error.value.hint == "did you mean report?"


def test_overlapping_names_resolve_to_each_instance_once() -> None:
    assert resolve_all(["web.1", "web", "report"], KNOWN) == ("main/web.1", "main/web.2", "main/report")
    assert resolve_all([], KNOWN) == ()


def test_a_name_resolves_to_a_unit_or_an_instance() -> None:
    assert [resolve_one(word, KNOWN) for word in ("web", "we.2", "till", "rep")] == [
        "main/web",
        "main/web.2",
        "shop/till",
        "main/report",
    ]


def test_abbreviations_are_distinguished_from_full_names() -> None:
    whole = ["main/web.2", "web.2", "web", "report", "shop/web", "till", "web.1#3"]
    assert abbreviations(whole, KNOWN) == {}
    assert abbreviations(["web-", "rep", "we.2", "till.1"], KNOWN) == {
        "web-": "main/web-cache", "rep": "main/report", "we.2": "main/web.2"
    }  # fmt: skip


def test_a_name_is_split_into_its_parts() -> None:
    runs = ["main/web.12#7", "shop/till", "main/report#1"]
    assert [(app_of(run), unit_of(run), instance_of(run), number_of(run), short(run)) for run in runs] == [
        ("main", "main/web", "main/web.12", 12, "web.12#7"),
        ("shop", "shop/till", "shop/till", None, "shop/till"),
        ("main", "main/report", "main/report", None, "report#1"),
    ]


def test_events_are_found_by_each_spelling() -> None:
    assert spellings("main/web.2#17") == {"main/web.2#17", "main/web.2", "main/web", "web.2", "web"}
    assert "web" not in spellings("main/webs.2")


PLATFORM = ["main/api.1", "main/web", "main/api.1@edge-1", "main/api.2@edge-1", "main/ap@edge-1", "main/db@edge-2"]


@pytest.mark.parametrize(
    ("word", "means"),
    [
        ("api", ["main/api.1", "main/api.1@edge-1", "main/api.2@edge-1"]),
        ("api.1", ["main/api.1", "main/api.1@edge-1"]),
        ("ap", ["main/api.1", "main/api.1@edge-1", "main/api.2@edge-1"]),  # as if this node were the only one
        ("api@every", ["main/api.1", "main/api.1@edge-1", "main/api.2@edge-1"]),
        ("api@here", ["main/api.1"]),
        ("api.2@edge-1", ["main/api.2@edge-1"]),
        ("api.2#7@edge-1", ["main/api.2@edge-1"]),
        ("api.2@edge-1#7", ["main/api.2@edge-1"]),
        ("ap@edge-1", ["main/ap@edge-1"]),
        ("db", ["main/db@edge-2"]),  # there is none here
        ("d.", []),
        ("db@edge-1", []),
        ("db@edge-3", []),
    ],
)
def test_names_resolve_across_nodes(word: str, means: list[str]) -> None:
    if means:
        assert list(resolve(word, PLATFORM, here="here")) == means
    else:
        with pytest.raises(NotFound):
            resolve(word, PLATFORM, here="here")


def test_a_node_qualified_name_is_split_into_its_parts() -> None:
    run = "main/web.12#7@edge-1"
    assert (unit_of(run), instance_of(run), number_of(run)) == ("main/web@edge-1", "main/web.12@edge-1", 12)
    assert (run_number(run), split_node(run), short(run)) == (7, ("main/web.12#7", "edge-1"), "web.12#7@edge-1")
    assert not is_instance("main/web@edge-1")  # it would be a local directory


def test_the_number_of_a_run_may_follow_the_node() -> None:
    assert split_node("web.2@edge-1#7") == split_node("web.2#7@edge-1") == ("web.2#7", "edge-1")


def test_only_a_plain_name_may_become_a_directory() -> None:
    assert all(map(is_instance, ["main/web", "my-shop/till_2.10"]))
    others = ["web", "main/", "/web", "../web", "main/..", "main/a/b", "main/web#1", "main/web.x", "main/caf\u00e9"]
    assert [name for name in others if is_instance(name)] == []


@pytest.mark.parametrize("word", ["db", "db@edge-1", "db@every"])
def test_changes_on_other_nodes_require_full_names(word: str) -> None:
    """Other nodes do not report removed units, and `db` may have been one."""
    known = ["main/web", "main/db-backup@edge-1"]
    was_unit = {"old"}.__contains__
    assert resolve(word, known, here="here") == ("main/db-backup@edge-1",)
    assert resolve(word.replace("db", "db-backup"), known, was_unit, "here") == ("main/db-backup@edge-1",)
    with pytest.raises(NotFound):
        resolve(word, known, was_unit, "here")


@pytest.mark.parametrize("word", ["@", "@edge", "@@edge"])
def test_a_bare_node_name_is_not_a_unit_name(word: str) -> None:
    with pytest.raises(NotFound):
        resolve(word, ["main/web", "main/web@edge"])


def test_a_unit_of_another_node_makes_no_abbreviation_ambiguous() -> None:
    assert abbreviations(["we", "webhook@edge"], ["main/web", "main/webhook@edge"]) == {"we": "main/web"}


def test_a_prefix_of_a_remote_unit_is_not_reported_as_removed() -> None:
    with pytest.raises(NotFound, match="require the full name") as raised:
        resolve("we@edge", ["main/web@edge"], {"old"}.__contains__, "here")
    assert raised.value.hint == "did you mean web?"
