"""One source under several names, each with its own variables and secrets."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.cli import Site, site
from support.recipes import IDLE, QUICK, deploy

APP = f"""app: %s
vars: {{greeting: hello, flavour: plain}}
secrets: {{%s_key: generate}}
build: [[sh, -c, 'echo ${{flavour}} > built; echo ${{app}} >> %s']]
services:
  web: {{{IDLE}, {QUICK}, env: {{GREETING: "${{greeting}}", KEY: "${{secret:%s_key}}"}}}}
"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as platform:
        platform.up()
        platform.root.chmod(0o711)
        yield platform


def git(source: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = ["git", "-c", "user.name=Test", "-c", "user.email=test@example.com", *arguments]
    return subprocess.run(command, cwd=source, capture_output=True, text=True, check=False)


def source_of(here: Site, app: str) -> Path:
    (source := here.root / app).mkdir()
    (here.root / f"{app}.builds").touch()
    (here.root / f"{app}.builds").chmod(0o666)
    (source / "app.yaml").write_text(APP % (app, app, here.root / f"{app}.builds", app))
    return source


def web(here: Site, app: str) -> dict[str, str]:
    return dict(line.partition("=")[::2] for line in here.hw("exec", f"{app}/web", "env").good().out.splitlines())


def test_variables_persist_reuse_the_build_and_return_with_a_rollback(here: Site) -> None:
    source, builds = source_of(here, "shop"), here.root / "shop.builds"
    here.hw("deploy", str(source)).good()
    here.hw("deploy", str(source), "--app", "staging", "--var", "greeting=it's a: #test").good()
    shop, staging = web(here, "shop"), web(here, "staging")
    assert (shop["GREETING"], staging["GREETING"]) == ("hello", "it's a: #test") and shop["KEY"] != staging["KEY"]

    here.hw("app", "set", "staging", "greeting=second").good()
    assert web(here, "staging")["GREETING"] == "second" and builds.read_text().split() == ["shop", "staging"]
    here.hw("rollback", "staging").good()
    assert here.hw("app", "set", "staging").good().out == "greeting=it's a: #test\n"
    assert "did you mean `greeting`" in here.hw("app", "set", "staging", "greting=x").err

    here.hw("app", "set", "staging", "flavour=mint").good()
    assert (here.home / "modules/staging/current/built").read_text() == "mint\n"
    here.hw("app", "rebuild", "staging").good()
    (source / "new").touch()
    here.hw("deploy", str(source), "--app", "staging", "--unset", "greeting").good()
    assert (here.home / "modules/staging/current/built").read_text() == "mint\n"
    assert web(here, "staging").items() >= {"GREETING": "hello", "KEY": staging["KEY"]}.items()
    assert "would replace an installation of shop" in deploy(here, "staging", "services: {}").err

    copy = f"secrets: {{shop_key: generate}}\nservices: {{other: {{{IDLE}, {QUICK}}}}}"
    assert "shop already uses the secret `shop_key`" in deploy(here, "twin", copy).good().err
    assert "would replace an installation of twin" in here.hw("deploy", str(source), "--app", "twin").err


def test_a_push_deploys_an_installation_and_ignored_files_are_omitted(here: Site) -> None:
    source = source_of(here, "wiki")
    (source / ".gitignore").write_text(".env\ncache/\n")
    (source / "cache").mkdir()
    for name in (".env", "cache/page"):
        (source / name).write_text("local")
    for arguments in (("init", "-b", "main"), ("add", "."), ("commit", "-m", "First")):
        assert git(source, *arguments).returncode == 0
    remote = here.hw("git-remote", "preview", "--json").good().json["path"]
    assert "hw git-remote preview --of wiki" in git(source, "push", remote, "main").stderr
    here.hw("git-remote", "preview", "--of", "wiki").good()
    here.hw("app", "set", "preview", "greeting=pushed").good()
    assert git(source, "push", remote, "main").returncode == 0
    assert web(here, "preview")["GREETING"] == "pushed"

    current = here.home / "modules/wiki/current"
    here.hw("deploy", str(source)).good()
    assert {path.name for path in current.iterdir()}.isdisjoint({".env", "cache"})
    (source / "app.yaml").write_text((source / "app.yaml").read_text() + "skip_ignored: false\n")
    here.hw("deploy", str(source)).good()
    assert {path.name for path in current.iterdir()} >= {".env", "cache"}
