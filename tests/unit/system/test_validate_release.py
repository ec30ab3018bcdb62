"""A release that cannot be rolled out is refused before anything changes, with the reason."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from headworks.core.releases.deployed_apps import repaired
from headworks.errors import Error
from headworks.model.releases.releases import Deployment, Release, Rollout
from headworks.model.specs import PlatformSpec, TopicSpec, UnitSpec
from headworks.model.state import Now, State
from headworks.system.requests.validate_release import check_transition, named
from support.effort import calls_of
from support.releases import release, service

NOW, UNIT_BYTES_MAX = Now(1.0, 1.0), 100_000
FEED, WEB = service("feed", 1), service("web", 0, depends_on={"shop/feed": "ready"})
FIRST = release(1, [FEED])


def _state() -> State:
    """A platform with an app from a file, and a deployed one."""
    mail = UnitSpec("mail", "smtp", "service", ("smtp",), "/", origin="mail.yaml:3")
    topics = {"orders": TopicSpec("orders", origin="platform.yaml:9")}
    spec = PlatformSpec("p", {"mail/smtp": mail, **FIRST.spec.units}, topics=topics)
    return State(spec, deployments={"shop": Deployment("shop", 1)}, releases={FIRST.id: FIRST})


WITH_TOPIC = replace(FIRST, spec=replace(FIRST.spec, topics={"orders": TopicSpec("orders")}))
OTHER_APP = replace(release(2, [replace(FEED, app="mail")]), app="mail")


@pytest.mark.parametrize(
    ("wrong", "words"),
    [
        (
            release(2, [WEB, FEED]),
            "at the step that updates units up to `sequence: 0`: shop/web: unknown unit shop/feed",
        ),
        (replace(WITH_TOPIC, number=2), "the topic orders is already declared in platform.yaml:9"),
        (OTHER_APP, "the app mail is declared in mail.yaml:3"),
        (release(2, [replace(FEED, command=())]), "shop/feed: the command is missing"),
    ],
)
def test_an_invalid_release_transition_is_refused(wrong: Release, words: str) -> None:
    state = replace_feed(_state()) if "sequence" in words else _state()
    with pytest.raises(Error) as refused:
        check_transition(state, 1 if wrong.app == "shop" else 0, wrong, NOW, UNIT_BYTES_MAX)
    assert words in refused.value.message


def replace_feed(state: State) -> State:
    """The same without `feed` in the old release: only a later wave brings it."""
    old = release(1, [service("other", 0)])
    assert state.spec is not None
    return State(replace(state.spec, units=old.spec.units), deployments=state.deployments, releases={old.id: old})


@pytest.mark.parametrize(
    ("change", "words"),
    [
        (lambda one: replace(one, app="main"), "cannot deploy the app 'main'"),
        (lambda one: replace(one, name="../1"), "cannot deploy shop as '../1'"),
        (lambda one: replace(one, digest=""), "the content digest is missing"),
        (lambda one: replace(one, digest="other"), "release 1.1 already exists with different content"),
        (lambda one: replace(one, app="web"), "shop/feed belongs to another app"),
    ],
)
def test_a_release_without_a_proper_name_is_refused(change: Callable[[Release], Release], words: str) -> None:
    with pytest.raises(Error) as refused:
        named(_state(), change(FIRST))
    assert words in refused.value.message


def test_releases_are_numbered_and_an_unchanged_one_stays_the_same() -> None:
    assert named(_state(), replace(FIRST, number=0)).number == 1
    assert named(_state(), release(0, [FEED, service("new")], name="1.2")).number == 2


def test_a_partly_corrupt_app_still_counts_as_deployed() -> None:
    state = _state()
    assert list(repaired(state)) == []
    state.deployments = {}
    assert list(repaired(state)) == [Deployment("shop", 1)]
    state.deployments = {"shop": Deployment("shop", 1, Rollout(1, 7))}  # release 7 is lost
    assert list(repaired(state)) == [Deployment("shop", 1)]


def test_waves_without_a_change_cost_nothing() -> None:
    def work(waves: int) -> int:
        units = [service(f"web-{number}", number % waves) for number in range(100)]
        old, new = (
            release(1, units, content="a"),
            release(2, [replace(units[0], command=("new",)), *units[1:]], content="a"),
        )
        state = State(old.spec, deployments={"shop": Deployment("shop", 1)}, releases={old.id: old})
        return calls_of(lambda: check_transition(state, 1, new, NOW, UNIT_BYTES_MAX))

    assert work(20) < 2 * work(1)
