"""Only the recipient can open a sealed value, and only under its label."""

import pytest

from headworks.errors import Corrupt
from headworks.nodes.certificates import made, request
from headworks.nodes.sealing import public_key, seal, unseal

NORTH, SOUTH = (request(name)["key"] for name in ("north", "south"))


def test_a_value_opens_only_for_its_node_and_label():
    first, second = (seal(public_key(NORTH)["key"], "north/token", "pässword\n")["sealed"] for _ in range(2))
    assert first != second and "pässword".encode().hex() not in first
    assert made("unseal", node_key=NORTH, label="north/token", sealed=first) == {"value": "pässword\n"}
    flipped = first[:-1] + ("0" if first[-1] != "0" else "1")
    for arguments in ((SOUTH, "north/token", first), (NORTH, "north/other", first), (NORTH, "north/token", flipped)):
        with pytest.raises(Corrupt):
            unseal(*arguments)


@pytest.mark.parametrize("text", ["", "zz", "00" * 32, "ab" * 5])
def test_invalid_keys_and_values_are_errors(text):
    with pytest.raises(Corrupt):
        seal(text, "label", "value")
    with pytest.raises(Corrupt):
        unseal(NORTH, "label", text)
