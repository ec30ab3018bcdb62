"""The input of `hw secret sync`."""

import pytest

from headworks.config.secret_input import parse_secrets
from headworks.errors import Refused


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_secret_values_are_read_verbatim(encoding):
    assert parse_secrets('{"a": "ü$x\\n", "pin": 1.10}'.encode(encoding)) == {"a": "ü$x\n", "pin": "1.10"}


@pytest.mark.parametrize(
    "data",
    [
        b"", b"a=hunter2", b'["hunter2"]', b'{"a": "hunter2"', b'{"a": "hunter2", "a": "x"}', b'{"a=hunter2": "x"}',
        b'{"../a": "x"}', b'{"a": null}', b'{"a": ["hunter2"]}', b'{"a": ""}', b'{"a": "hunter2\xff"}',
        b'{"a": "\\ud800"}', b'{"a": "ENC[AES256_GCM,data:hunter2]"}', b"[" * 5000,
    ],
    ids=lambda data: repr(data[:30]),
)  # fmt: skip
def test_bad_input_is_refused_without_being_quoted(data):
    with pytest.raises(Refused) as refused:
        parse_secrets(data)
    assert "hunter2" not in str(refused.value)
