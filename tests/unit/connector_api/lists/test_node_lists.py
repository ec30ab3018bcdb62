"""One definition gives each node its own devices, addresses and limits."""

import json
from types import SimpleNamespace

import pytest

from headworks.config import ConfigError, RunFacts, expand_unit
from headworks.config.deployed_app import PlatformContext
from headworks.connector_api.lists.device_lists import unpack
from headworks.errors import Refused
from headworks.home import Layout
from headworks.model.digests import run_digest
from headworks.model.stage.specs import stage_in
from headworks.nodes import identity
from headworks.operations.releases.node_settings import check_labels, with_row_digests
from headworks.signals.labels import topic_labels
from support.config import loaded_from

POLL = 'stages: {poll: {from: "modbus://*", fields: {level: coil 0}, to: readings, hosts: "%s"}}\n'
BY_COLUMN = POLL % "csv:list.csv?node_column=station"
RULE = "topics: {readings: {}}\nalerts: {rules: {poll: {topic: readings, when: %s}}}"
TABLE = "Station,name,host,high\nnorth,tank,10.0.0.1,3\nnorth,${node}-pump,${label:plc},\n007,tank,10.0.0.1,5\n"


def load(directory, text, **files):
    for name, content in files.items():
        (directory / f"{name}.csv").write_text(content)
    return loaded_from(directory, f"version: 2\nplatform: plant\n{text}")


def become(home, node, **labels):
    identity.save(home, identity.Identity(node, "plant", "", "", "hub", "", "1"))
    (home / Layout.NODE_MEMBERS).write_text(json.dumps({node: {"member": {"labels": labels}}}))


def started(home, loaded, node, **labels):
    become(home, node, **labels)
    (unit,) = loaded.spec.units.values()
    return stage_in(expand_unit(unit, RunFacts(str(home), "main/poll#1", 0.0, root_dir=str(home))).env)


def devices(stage):
    return [(row["name"], row["host"], row.get("high")) for row in unpack(stage.devices)]


def test_a_column_assigns_rows_to_nodes(tmp_path):
    loaded = load(tmp_path, BY_COLUMN, list=TABLE)
    north = started(tmp_path, loaded, "north", plc="plc.local")
    assert devices(north) == [("tank", "10.0.0.1", 3), ("north-pump", "plc.local", None)]
    assert devices(started(tmp_path, loaded, "007")) == [("tank", "10.0.0.1", 5)]
    assert started(tmp_path, loaded, "west").is_idle and not north.is_idle
    assert "listed for both north and 007" in loaded.warnings[0].message
    labels = topic_labels(loaded.spec.units.values(), (), "readings")
    assert (labels.listed, set(labels.fields)) == ({}, {"station", "high"})


def test_a_label_selects_a_file(tmp_path):
    files = {"list-a": "name,host\ntank,10.0.0.1\n", "list-b": "name,host\nwell,10.0.0.2\n"}
    loaded = load(tmp_path, POLL % "csv:list-${label:model}.csv", **files)
    assert devices(started(tmp_path, loaded, "north", model="b")) == [("well", "10.0.0.2", None)]
    with pytest.raises(Refused, match="no file for"):
        started(tmp_path, loaded, "north", model="../c")


def test_only_a_change_of_its_own_rows_restarts_a_node(tmp_path):
    def digest(table, node):
        become(tmp_path, node, plc="plc")
        return run_digest(
            with_row_digests(load(tmp_path, BY_COLUMN, list=table).spec, str(tmp_path)).units["main/poll"]
        )

    changed = TABLE.replace(",5\n", ",6\n") + "west,tank,10.0.0.9,1\n"
    restarted = [node for node in ("north", "007", "west", "idle") if digest(TABLE, node) != digest(changed, node)]
    assert restarted == ["007", "west"]


@pytest.mark.parametrize(
    ("table", "message"),
    [
        ("station,name,host\n,tank,a\n", "`station` is empty"),
        ("station,name,host\nNorth Pole,tank,a\n", "not a node name"),
        ("station,name,host\nnorth,tank,a\nnorth,tank,b\n", "tank"),
        ("station,name,host\nnorth,${secret:x},a\n", "unsupported variable"),
        ("name,host\ntank,a\n", "station"),
        ("station,name,host,high\nnorth,tank,a,#DIV/0!\nnorth,well,b,3\n", "high"),
    ],
)
def test_invalid_tables_are_rejected(tmp_path, table, message):
    with pytest.raises(ConfigError) as raised:
        load(tmp_path, BY_COLUMN, list=table)
    assert message in raised.value.errors[0].message


@pytest.mark.parametrize(
    ("when", "label", "expected"),
    [
        ("level > ${label:x}", "3.5", "level > 3.5"),
        ("level > 1-${label:x}", "-2", "level > 1- -2"),
        ("level > ${label:other:-7}", "", "level > 7"),
        ("mode = '${label:x}' and key = '${node}'", "o'clock", "mode = 'o''clock' and key = 'north'"),
        ("note = '$${label:x}'", "1", "note = '${label:x}'"),
    ],
)
def test_a_limit_can_be_a_label(tmp_path, when, label, expected):
    assert started(tmp_path, load(tmp_path, RULE % json.dumps(when)), "north", x=label).rule.when == expected


@pytest.mark.parametrize(
    "text",
    [RULE % '"level > ${label:x}"', 'stages: {poll: {from: "modbus://${label:x}/1", fields: {a: coil 0}, to: b}}'],
)
def test_a_label_cannot_change_a_query_or_an_address(tmp_path, text):
    with pytest.raises(Refused, match="label `x` must be"):
        started(tmp_path, load(tmp_path, text), "north", x="1 or 1/2?every=1ms")


@pytest.mark.parametrize(
    "when", ["level > ${secret:a}", "level > ${run}", "level > ${label:a", "level >> > ${label:a}"]
)
def test_other_variables_and_invalid_conditions_are_rejected(tmp_path, when):
    with pytest.raises(ConfigError):
        load(tmp_path, RULE % json.dumps(when))


@pytest.mark.parametrize(
    "text",
    [
        RULE % '"level > ${label:x}"',
        POLL % "csv:list-${label:x}.csv",
        'stages: {poll: {from: "modbus://${label:x}/1", fields: {a: coil 0}, to: b}}',
        'services: {poll: {command: [sleep, "${label:x}"], env: {RUN: "${run}"}}}',
    ],
)
def test_a_release_is_refused_if_a_running_unit_lacks_its_label(tmp_path, text):
    spec = load(tmp_path, text, **{"list-1": "name,host\ntank,plc\n"}).spec
    app = SimpleNamespace(spec=spec, settings=SimpleNamespace(version=2))
    running, stopped = (PlatformContext(spec, str(tmp_path), running_units=names) for names in (set(spec.units), set()))
    become(tmp_path, "north", x="1")
    check_labels(app, running)
    become(tmp_path, "north")
    check_labels(app, stopped)
    with pytest.raises(Refused, match="label `x` does not exist"):
        check_labels(app, running)
