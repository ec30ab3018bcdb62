"""Join tokens."""

import pytest

from headworks.errors import Refused
from headworks.nodes import invitation
from headworks.nodes.invitation import Invitation

INVITED = Invitation("plant", "first", "10.0.0.1:7443", bytes(range(16)), bytes(range(100, 116)))


def test_a_join_token_round_trips() -> None:
    word = INVITED.word
    assert invitation.read(word) == INVITED
    assert invitation.read(f" {word[:40]}\n  {word[40:]}\n") == INVITED  # as if wrapped in a mail
    for line in (f"hw node join {word}\n", f"    sudo ./boot.sh --join {word}\r\n"):
        assert invitation.read(line) == INVITED
    assert word.replace("-", "").replace("_", "").isalnum() and word[0] != "-" and len(word) < 100


def test_a_join_token_with_a_changed_character_is_refused() -> None:
    word = INVITED.word
    for position, letter in enumerate(word[:-1]):  # the last one may have padding bits
        other = "A" if letter != "A" else "B"
        with pytest.raises(Refused, match="corrupt or incomplete"):
            invitation.read(word[:position] + other + word[position + 1 :])


@pytest.mark.parametrize("word", ["", "A", "edge-1", INVITED.word[:-4], INVITED.word * 2, "ü" * 80, "x" * 100_000])
def test_malformed_join_tokens_are_refused(word: str) -> None:
    with pytest.raises(Refused) as refused:
        invitation.read(word)
    assert "nothing was changed" in refused.value.hint


def test_a_newer_token_format_is_distinguished_from_corruption() -> None:
    import zlib
    from base64 import urlsafe_b64encode

    payload = b"\x02anything"
    with pytest.raises(Refused, match="newer version"):
        invitation.read(urlsafe_b64encode(payload + zlib.crc32(payload).to_bytes(4)).decode())
