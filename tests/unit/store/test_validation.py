"""Keys, prefixes and tokens."""

import pytest

from headworks.errors import Refused
from headworks.model.keys import key_fault
from headworks.store.types import Token
from headworks.store.validation import below
from headworks.store.watches import parents


@pytest.mark.parametrize(
    "key", ["/a", "/a/b-c_d.e", "/é", "/a b", "/" + "x" * 200, "/a" * 16, "/\U0001f600", "/..a", "/zookeeper"]
)
def test_valid_keys_are_accepted(key: str) -> None:
    assert key_fault(key) is None


@pytest.mark.parametrize(
    ("key", "fault"),
    [
        ("", "begin"),
        ("a", "begin"),
        ("/", "empty"),
        ("/a/", "empty"),
        ("//a", "empty"),
        ("/a/./b", "'.'"),
        ("/..", "'.'"),
        ("/a\x00", "control"),
        ("/a\x7f", "control"),
        ("/a\ue000", "control"),
        ("/a\ud800", "control"),
        ("/a\uffff", "control"),
        ("/e\u0301", "normal"),
        ("/" + "é" * 101, "200 bytes"),
        ("/a" * 17, "segments"),
        ("/" + "/".join(["x" * 180] * 3), "512 bytes"),
    ],
)
def test_invalid_keys_are_refused_with_a_reason(key: str, fault: str) -> None:
    assert fault in (key_fault(key) or "")


def test_a_prefix_matches_only_keys_below_it() -> None:
    start, end = below("/a")
    assert [key for key in ("/a", "/a-b", "/a/", "/a/b", "/a/\U0010ffff", "/a0", "/b") if start <= key < end] == [
        "/a/",
        "/a/b",
        "/a/\U0010ffff",
    ]
    assert list(parents("/a/b/c")) == ["/", "/a", "/a/b"]
    assert list(parents("/a")) == ["/"]


def test_a_token_round_trips_through_a_string() -> None:
    token = Token("ab12", 3, 45)
    assert Token.parse(str(token)) == token
    for text in ("", "a", "a/b/c", "a/1/-2", "a/1/2/3"):
        with pytest.raises(Refused, match=r"^cannot parse the store token"):
            Token.parse(text)
