"""An unknown key is a diagnostic in every kind of unit."""

import pytest

from headworks.config import load
from headworks.config.building.host_checks import Checks
from headworks.config.reading.diagnostics import ConfigError


@pytest.mark.parametrize("kind", ["service", "task", "stage"])
def test_the_error_names_the_kind_of_unit(tmp_path, kind):
    (tmp_path / "platform.yaml").write_text(f"version: 2\nplatform: test\n{kind}s: {{a: {{colour: red}}}}\n")
    with pytest.raises(ConfigError) as raised:
        load(tmp_path, checks=Checks())
    assert f"unknown key `colour` in a {kind}" in [error.message for error in raised.value.errors]
