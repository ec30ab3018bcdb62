"""A topic schema that exceeds the limits of Python's JSON parser is an ordinary configuration error."""

from pathlib import Path

import pytest

from headworks.config import ConfigError
from support.config import loaded_from


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        pytest.param('{"a":' * 4000 + "1" + "}" * 4000, "nested too deeply", id="deep objects"),
        pytest.param('{"maximum": ' + "9" * 5000 + "}", "a number has too many digits", id="digits"),
    ],
)
def test_an_unparsable_schema_is_an_error(tmp_path: Path, text: str, fault: str) -> None:
    (tmp_path / "s.json").write_text(text)
    with pytest.raises(ConfigError) as error:
        loaded_from(tmp_path, "platform: p\ntopics: {t: {schema: s.json}}\n")
    (mistake,) = error.value.errors
    assert mistake.line == 2
    assert mistake.message.startswith("invalid schema `s.json`: ")
    assert fault in mistake.message
