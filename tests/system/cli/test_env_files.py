"""`env_file:` end to end: changes take effect at the next start, and values are never displayed."""

from support.cli import site

UNITS = """
env_file: .env
services:
  web: {command: [sh, -c, 'echo "it is $WORD"; exec sleep 86400'], ready: {log: "it is"}}
tasks:
  show: {command: [sh, -c, 'echo "it is $WORD"']}
"""


def test_a_changed_env_file_applies_at_the_next_start() -> None:
    with site(in_process=True) as here:
        file = here.folder / ".env"
        here.write(UNITS)
        done = here.hw("up", "-d")
        assert done.code == 2 and "does not exist" in done.err
        file.write_text("WORD=canary-one")
        here.hw("up", "--wait").good()
        for words in (("config", "--json"), ("config", "--origin"), ("status", "web", "--json"), ("events", "--json")):
            assert "canary" not in here.hw(*words).good().out, words
        assert "it is canary-one" in here.hw("logs", "web").out
        file.write_text("WORD=canary-two")
        expected_message = ".env has changed, but web still runs with the old contents; run `hw restart web`"
        assert expected_message in here.hw("plan").good().err and expected_message in here.hw("status").good().out
        assert here.hw("run", "show").good().out == "it is canary-two\n"
        file.write_text("WORD='canary-three")
        done = here.hw("restart", "web")
        assert done.code == 2 and ".env:1: unterminated quote" in done.err
        assert "nothing was stopped" in done.err and "canary" not in done.err
        file.write_text("WORD=canary-four")
        here.hw("restart", "web").good()
        assert "it is canary-four" in here.hw("logs", "web").out
        assert expected_message not in here.hw("status").good().out
