"""An update names the units and topics that a safer default affects, and no others."""

import pytest
from msgspec.structs import replace

from headworks.migrations.default_notes import default_notes
from headworks.model.cluster.placement import NodeChoice
from headworks.model.specs import AlertRoute, AlertSettings, PlatformSpec, Probe, TopicSpec, UnitSpec
from headworks.model.stage.specs import StageSpec

SERVICE = UnitSpec("main", "u", "service", ("serve",), "/srv")
SECRET_HEADER = {"Authorization": "Bearer ${secret:t}"}


def stage(source="in", target="out", **settings):
    return replace(SERVICE, stage=StageSpec(source, (target,)), **settings)


def noted(home, unit=None, **settings):
    platform = PlatformSpec("p", {unit.full_name: unit} if unit else {}, **settings)
    return list(default_notes(home, platform))


@pytest.mark.parametrize(
    ("affected", "unaffected", "words"),
    [
        (stage(target="postgresql://u@db/p?table=t"), stage(target="postgresql://u@localhost/p?table=t"), "trusted"),
        (stage("mqtt://u:${secret:p}@hub/#"), stage("mqtts://u:${secret:p}@hub/#"), "unencrypted"),
        (stage("mqtts://u:hunter2@hub/#"), stage("mqtt://hub/#"), "literal password"),
        (stage(target="parquet:${data_dir}/"), stage(target="parquet:${data_dir}/", umask=0o22), "private"),
        (stage(target="parquet:archive/", umask=0o22), stage(target="parquet:${home}/a/", umask=0o22), "backups"),
        (replace(SERVICE, stage=StageSpec("in", ("out",), window_s=60.0)), stage(), "invalid readings"),
        (replace(SERVICE, stage=StageSpec("in", ("out",), fields=(("time", "at"),))), stage(), "30 days"),
        (stage("opc.tcp://plc"), stage("opc.tcp://plc?sample=1s"), "server's clock"),
        (replace(SERVICE, command=("hw", "topic", "produce", "t", "--csv", "a")), SERVICE, "imported rows"),
        (replace(SERVICE, log_file="/srv/u.log"), SERVICE, "private"),
        (replace(SERVICE, command=("hw", "metrics", "--listen", ":9100")), SERVICE, "--allow-users"),
        (replace(SERVICE, streams="kafka://k?password=p"), stage(streams="kafka://k?password=p"), "uses_topics"),
        (replace(SERVICE, node=NodeChoice()), replace(SERVICE, node=NodeChoice(("a",))), "per_node_files"),
        (
            stage(target="shared:out", node=NodeChoice(every=True)),
            stage(target="shared:out", node=NodeChoice(("a",))),
            "`per_node`",
        ),
        (
            replace(SERVICE, health=Probe("http", "https://api/ok", headers=SECRET_HEADER)),
            replace(SERVICE, health=Probe("http", "https://127.0.0.1/ok", headers=SECRET_HEADER)),
            "a check sends a secret",
        ),
    ],
)
def test_only_an_affected_unit_is_named(tmp_path, affected, unaffected, words):
    ((names, text),) = noted(tmp_path, affected)
    assert names == ["main/u"] and words in text
    assert noted(tmp_path, unaffected) == []


def test_a_webhook_with_a_token_only_loses_its_password_parameters(tmp_path):
    assert len(noted(tmp_path, stage("webhook://127.0.0.1:8000/in"))) == 2
    ((_, text),) = noted(tmp_path, stage("webhook://127.0.0.1:8000/in?token=${secret:t}"))
    assert text.startswith("query parameters")


def test_topics_with_limits_are_named(tmp_path):
    topics = [TopicSpec("plain"), TopicSpec("short", retention_s=60.0), TopicSpec("small", retention_bytes=1000)]
    notes = noted(tmp_path, topics={topic.name: topic for topic in topics})
    assert [names for names, _ in notes] == [["topic short", "topic small"], ["topic small"]]


def test_destinations_that_change_are_named(tmp_path):
    (tmp_path / "secrets").mkdir(mode=0o700)
    for name, url in {"plain": "http://u:p@chat.example/in", "tls": "https://u:p@chat.example/in"}.items():
        (tmp_path / "secrets" / name).touch(0o600)
        (tmp_path / "secrets" / name).write_text(url)
    urls = ("${secret:plain}", "${secret:tls}", "${secret:missing}")
    ((_, text),) = noted(tmp_path, alerts=AlertSettings(to=urls))
    assert text.startswith("nothing is sent to ${secret:plain}")
    ((_, text),) = noted(tmp_path, alerts=AlertSettings(to=("url",), routes=(AlertRoute(("url",)),)))
    assert "matches no route" in text
