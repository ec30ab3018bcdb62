"""The meaning of store keys."""

import pytest

from headworks.model.keys import (
    PLATFORM_KEY,
    instance_key,
    names_in,
    previous_key,
    request_in,
    request_key,
    spec_key,
    split_app_key,
    trigger_state_key,
)


@pytest.mark.parametrize(
    ("key", "written", "place"),
    [
        (spec_key("main/web"), "/app/main/specs/web", ("specs", "main/web")),
        (trigger_state_key("shop/load"), "/app/shop/armed/load", ("armed", "shop/load")),
        (instance_key("main/web.2"), "/app/main/processes/web.2", ("processes", "main/web.2")),
        (previous_key("main/web", "5f"), "/app/main/previous/web/5f", ("previous", "main/web/5f")),
        (request_key("3fa2b1"), "/request/3fa2b1", ("", "")),
        (PLATFORM_KEY, "/platform/head", ("", "")),
        ("/user/main/specs/web", "/user/main/specs/web", ("", "")),
    ],
)
def test_app_keys_are_built_and_parsed(key: str, written: str, place: tuple[str, str]) -> None:
    assert (key, split_app_key(key)) == (written, place)


def test_names_are_listed_by_key_prefix() -> None:
    keys = {
        spec_key("main/web"),
        trigger_state_key("main/load"),
        instance_key("main/web.1"),
        request_key("5"),
        PLATFORM_KEY,
    }
    assert names_in(keys, "specs", "armed") == {"main/web", "main/load"}
    assert names_in(keys, "processes") == {"main/web.1"}
    assert sorted(map(request_in, keys)) == ["", "", "", "", "5"]
