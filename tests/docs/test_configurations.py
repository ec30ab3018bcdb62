"""Every configuration in the manual and the examples passes `hw validate`, and the system process then accepts it."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from headworks.errors import Refused
from support.manual_configurations import Configuration, admit, in_examples, in_pages, read

IN_PAGES = list(in_pages())
IN_EXAMPLES = list(in_examples())


@pytest.mark.parametrize("configuration", [*IN_PAGES, *IN_EXAMPLES], ids=lambda configuration: configuration.name)
def test_the_configuration_can_be_applied(configuration: Configuration, tmp_path: Path) -> None:
    configuration.write(tmp_path)
    admit(read(configuration, tmp_path))


def test_enough_configurations_are_checked() -> None:
    assert len(IN_PAGES) >= 140
    assert len(IN_EXAMPLES) >= 30
    assert sum(bool(configuration.app) for configuration in (*IN_PAGES, *IN_EXAMPLES)) >= 15


@pytest.mark.parametrize("example", ["examples/station/platform.yaml", "examples/shop/1.0/app.yaml"])
def test_a_refusal_by_the_system_process_is_detected(example: str, tmp_path: Path) -> None:
    configuration = next(configuration for configuration in IN_EXAMPLES if configuration.name == example)
    configuration.write(tmp_path)
    specs = read(configuration, tmp_path)
    units = (specs.app.spec if specs.app else specs.platform).units
    name = next(iter(units))
    units[name] = replace(units[name], retries=-1)
    with pytest.raises(Refused, match="`retries` is out of range"):
        admit(specs)
