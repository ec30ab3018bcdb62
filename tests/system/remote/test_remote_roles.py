"""Hints, roles and history entries as a remote user sees them."""

import pytest

from support.remote_team import remote_team

pytestmark = pytest.mark.slow
PLATFORM = "platform: test\ntopics: {raw: {}}\ntasks: {job: {command: [echo], env: {DB: '${secret:db}'}}}\n"
APP = "app: shop\ntasks: {job: {command: [echo, %s]}}\n"


def test_the_hints_lead_to_the_first_start() -> None:
    with remote_team() as team:
        ann = team.admin
        address = ann.env["HEADWORKS_HOME"]
        ann.env["HEADWORKS_HOME"] = address.replace(str(team.site.home), "", 1)
        ann.write("config/platform.yaml", PLATFORM)
        ann.write("shop/app.yaml", APP % "one")
        assert "--offline" in ann.hw("test", "shop").err
        assert "hw secret set db" in ann.hw("plan", "config").err
        assert "--home ssh://HOST/PLATFORM" in ann.hw("secret", "set", "db", "--generate").err
        ann.hw("secret", "set", "db", "--generate", "--home", address.replace(str(team.site.home), "/test", 1)).good()
        ann.hw("plan", "config").good()


def test_roles_do_their_documented_work_until_revoked() -> None:
    with remote_team() as team:
        ann = team.admin
        ann.write("platform.yaml", PLATFORM + "secrets: {db: generate}\n")
        ann.write("../shop/app.yaml", APP % "one")
        ann.hw("up", "--wait").good()
        ann.hw("deploy", "../shop").good()
        ann.write("platform.yaml", "platform: other\n")
        assert "--home ssh://HOST/other" in ann.hw("apply").err
        assert "hw plugin ls" in ann.hw("plugin", "rm", "nothing").err

        olga, dev = team.member("olga", "operator"), team.member("dev", "deployer", "shop")
        for line in ("topic describe raw", "topic redrive raw", "topic reset g raw --to latest --yes"):
            olga.hw(*line.split()).good()
        with olga.following("console") as console:
            assert console.stdout.readline()
        events = ann.hw("events", "--by", "olga", "--json").good().json["events"]
        assert [event["data"]["action"] for event in events] == [
            "topic redrive",
            "topic reset",
            "group reset",
            "console link",
        ]
        assert [app["name"] for app in dev.hw("versions", "--json").good().json["apps"]] == ["shop"]
        dev.write("app.yaml", APP % "two")
        assert dev.hw("deploy", ".").code == 7
        assert "dev  REFUSED  deploy" in dev.hw("events", "--subject", "shop").good().out

        ann.hw("down").good()
        ann.hw("access", "rm", "dev").good()
        assert dev.hw("ps").code == 8
        ann.hw("up", "--wait").good()
        assert ann.hw("access", "ls", "-o", "name").good().out.split() == ["olga"]
        assert "ann@127.0.0.1  done  access rm dev" in ann.hw("events", "--changes").good().out

        team.site.hw("backup", archive := str(team.site.root / "backup.tar")).good()
        assert "access resume" in team.site.hw("restore", archive, "--replace").good().err
        assert "suspended" in ann.hw("access", "ls").good().out
        ann.hw("access", "resume").good()
        assert olga.hw("ps").code == 69
