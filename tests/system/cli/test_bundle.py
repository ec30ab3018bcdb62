"""`hw bundle` collects diagnostics without secrets. A canary secret is planted wherever one could leak."""

import base64
import stat
import tarfile
from pathlib import Path

import pytest

from support.cli import Site, site
from support.ports import free_port
from support.waiting import wait_for

CANARY = "canary-7f3a-Zq9/sings+loud"
MEMBERS = (
    "about.json",
    "doctor.json",
    "units.json",
    "events.json",
    "configuration.json",
    "boot/log.txt",
    "logs/main/leaky.txt",
)
LEAKY = """
services:
  leaky:
    command: [sh, -c, 'echo "starting with $KEY"; echo "$KEY" | base64; env; exec sleep 86400']
    env: {KEY: "${secret:canary}", PLAIN_PASSWORD: "written-into-the-file", DB: hunter, LOG: info}
    ready: spawned
    uses_topics: true
"""


def members(path: Path) -> dict[str, str]:
    with tarfile.open(path) as archive:
        return {
            entry.name.partition("/")[2]: (archive.extractfile(entry) or open("/dev/null", "rb")).read().decode()
            for entry in archive
        }


def test_a_canary_secret_appears_in_no_bundle_or_response() -> None:
    with site() as here:
        secret = here.home / "secrets/canary"
        secret.parent.mkdir(parents=True)
        secret.write_text(CANARY + "\n")
        secret.chmod(0o600)
        (here.folder / "leaky.env").write_text("FROM_FILE='written into the env file'")
        password = here.folder / "kafka.password"
        password.touch(0o600)
        password.write_text("word-of-the-cluster")
        sasl = "{mechanism: PLAIN, username: plant, password: '${file:kafka.password}'}"
        cluster = f"engines: {{streams: {{servers: '127.0.0.1:{free_port()}', sasl: {sasl}}}}}\n"  # nothing listens
        here.up(f"{cluster}{LEAKY}    env_file: leaky.env\n")
        wait_for(lambda: "HEADWORKS_RUN" in here.hw("logs", "leaky").out, "what the unit prints")
        file = here.root / "bundle.tar.gz"
        here.hw("bundle", str(file)).good()
        contents = members(file)
        assert [name for name in MEMBERS if name not in contents] == []
        assert file.stat().st_size < 20_000_000 and stat.S_IMODE(file.stat().st_mode) == 0o600
        forms = (
            CANARY,
            base64.b64encode(CANARY.encode()).decode()[:24],
            "written-into-the-file",
            "into the env",
            "of-the-cluster",
        )
        leaks = [(name, form) for name, text in contents.items() for form in forms if form in text]
        assert leaks == []
        log = contents["logs/main/leaky.txt"]
        assert "starting with ‹redacted›" in log, "the canary must have been there"
        assert "DB=‹redacted›" in log and "FROM_FILE=‹redacted›" in log
        assert "HEADWORKS_KAFKA_SASL_PASSWORD=‹redacted›" in log
        assert "LOG=info" in log and "hunter" not in "".join(contents.values())
        _search_answers(here)


def _search_answers(here: Site) -> None:
    for words in (
        ("ps", "--json"),
        ("config",),
        ("config", "--json"),
        ("plan", "--json"),
        ("events", "--json"),
        ("status", "leaky", "--json"),
        ("doctor", "--json"),
    ):
        done = here.hw(*words)
        output = done.out + done.err
        assert not [form for form in (CANARY, "into the env", "of-the-cluster") if form in output], words


@pytest.mark.slow
def test_former_secrets_and_values_are_not_in_the_bundle() -> None:
    """A rotated secret is redacted. An ordinary variable has no history, so its earlier runs are omitted."""
    with site() as here:
        secret = here.home / "secrets/canary"
        secret.parent.mkdir(parents=True)
        for number, (word, value) in enumerate(
            [("word-one", "hunter"), ("word-two", "hunter"), ("word-two", "rabbit")]
        ):
            secret.write_text(word)
            secret.chmod(0o600)
            here.up(LEAKY.replace("hunter", value))
            here.hw("restart", "leaky").good()
            run = here.units()["leaky"]["run"]
            wait_for(lambda run=run: "HEADWORKS_RUN" in here.hw("logs", run.removeprefix("main/")).out, "its output")
            here.hw("bundle", f"{number}.tar.gz").good()
            contents = members(here.folder / f"{number}.tar.gz")
            log = contents["logs/main/leaky.txt"]
            assert f"{run} stdout LOG=info" in log, "nothing else is lost"
            assert ("[omitted: main/leaky#1 " in log) == (number > 1)
            forms = ("word-one", base64.b64encode(b"word-one").decode()[:8], "word-two", "hunter", "rabbit")
            assert [(name, form) for name, text in contents.items() for form in forms if form in text] == []


def test_a_stopped_platform_can_be_bundled() -> None:
    with site() as here:
        given = "{command: [sh, -c, 'env; exec sleep 1000'], env: {DB: hunter}, ready: {log: DB=}}"
        here.up(f"services: {{a: {given}, plain: {{command: [sh, -c, 'echo hello; exec sleep 1000']}}}}")
        here.hw("down").good()
        done = here.hw("bundle").good()
        contents = members(here.folder / done.out.strip())
        assert "not running" in contents["configuration.json"] and "doctor.json" in contents
        assert "DB=‹redacted›" in contents["logs/main/a.txt"]
        assert contents["logs/main/plain.txt"].endswith("hello"), "of who was given nothing all is packed"


@pytest.mark.slow
def test_large_logs_are_cut_at_their_beginning() -> None:
    with site() as here:
        here.up()
        (here.home / "runtime/system/log").write_text("old line\n" * 1_000_000 + "newest line\n")
        file = here.root / "bundle.tar.gz"
        here.hw("bundle", str(file)).good()
        text = members(file)["system/log.txt"]
        assert len(text) <= 2_000_000 and text.endswith("newest line\n")
