"""The representation of an app in the cluster store."""

import json

from headworks.model.cluster.assignments import ClusterApp, ClusterRelease, NodeRollout, Wanted
from headworks.store import Delete, Put
from headworks.system.cluster.apps.cluster_tree import WRITES_MAX, changes, release_entries

RELEASES = {
    1: ClusterRelease("1.0", "a", "first", {}, "archive shop-1.0.tgz"),
    2: ClusterRelease("1.1", "b", "first", {}, "folder"),
    3: ClusterRelease("1.0", "c", "first", {}, "commit 3fa9c1"),
}


def test_the_tree_shows_the_current_upgrade_and_the_queued_release() -> None:
    app = ClusterApp(1, rollout=NodeRollout(1, 2, "r-2"), taken="r-2")
    shown = dict(release_entries(RELEASES, app, Wanted("r-3", 3, "ann", 0.0)))
    assert [shown.pop(f"upgrade/{name}") for name in ("from", "to", "queue")] == [b"1.0", b"1.1", b"1.0"]
    assert shown.keys() == {"deploy/shop-1.0.tgz", "version/1.0", "version/1.1"}
    assert json.loads(shown["version/1.0"])["number"] == 1, "of two with one name, the current one"


def test_an_idle_app_has_empty_upgrade_entries() -> None:
    shown = dict(release_entries(RELEASES, ClusterApp(2, taken="r-2"), Wanted("r-2", 2, "ann", 0.0)))
    assert [shown[f"upgrade/{name}"] for name in ("from", "to", "queue")] == [b""] * 3
    assert [json.loads(shown[f"version/{name}"])["current"] for name in ("1.0", "1.1")] == [False, True]


def test_only_differences_are_written() -> None:
    had, desired = {"/a": b"1", "/b": b"1", "/c": b"1"}, {"/b": b"1", "/c": b"2"}
    assert list(changes(had, desired, 7)) == [[Delete("/a")], [Put("/c", b"2", 7)]]
    assert [len(ops) for ops in changes({}, {f"/{at}": b"" for at in range(WRITES_MAX + 1)})] == [WRITES_MAX, 1]
