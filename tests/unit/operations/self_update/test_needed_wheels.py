"""An update sends an edge node only the wheels that it lacks."""

import zipfile

import pytest

from headworks.operations.self_update.needed_wheels import NodePackages, needed_wheels

WHEELS = {
    "headworks-2.0": ["Ruamel.YAML>=1", "web[fast]", "duck; extra == 'query'", "bus; extra == 'modbus'"],
    "ruamel_yaml-1.0": [],
    "web-1.0": ["loop; extra == 'fast'", "docs; extra == 'docs'"],
    "loop-2.0": [],
    "docs-1.0": [],
    "duck-1.0": [],
    "bus-1.0": ["serial"],
    "serial-1.0": ["bus"],
}
CURRENT = {"headworks": "2.0", "ruamel-yaml": "1.0", "web": "1.0", "loop": "2.0", "bus": "1.0", "serial": "1.0"}


@pytest.fixture
def wheels(tmp_path):
    for name, required in WHEELS.items():
        with zipfile.ZipFile(tmp_path / f"{name}-py3-none-any.whl", "w") as archive:
            lines = "".join(f"Requires-Dist: {text}\n" for text in required)
            archive.writestr(f"{name}.dist-info/METADATA", f"Metadata-Version: 2.1\n{lines}")
    return list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("changed", "added", "expected"),
    [
        ({}, [""], []),
        ({"loop": "1.0"}, [], ["loop"]),
        ({"serial": ""}, [], ["serial"]),
        ({}, ["query"], ["duck"]),
    ],
)
def test_only_new_and_changed_dependencies_of_the_nodes_extras_are_sent(wheels, changed, added, expected):
    needed = needed_wheels(wheels, NodePackages(CURRENT | changed, ["modbus"]), added)
    assert {path.name.partition("-")[0] for path in needed} == {"headworks", *expected}


def test_an_unreadable_wheel_requires_all(wheels, tmp_path):
    (tmp_path / "web-1.0-py3-none-any.whl").write_text("damaged")
    assert needed_wheels(wheels, NodePackages(CURRENT, [])) == sorted(wheels)
