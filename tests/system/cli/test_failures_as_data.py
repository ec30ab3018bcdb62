"""`--json` also reports failures as JSON, so scripts need not parse messages."""

import json

from support.cli import site

STUBBORN = """
services:
  stubborn: {command: [sh, -c, "trap '' TERM; echo on; while :; do sleep 1; done"], ready: {log: on}, stop: {grace: 5s}}
  quick: {command: [sleep, "86400"], ready: spawned}
"""


def test_failures_are_machine_readable() -> None:
    with site(in_process=True) as here:
        here.up(STUBBORN)
        done = here.hw("stop", "quick", "--json").good().json
        assert (done["schema"], done["verb"], done["status"]) == ("hw.request/1", "stop", "done")
        (line,) = here.hw("start", "quick", "-o", "jsonl").good().out.splitlines()
        assert json.loads(line)["schema"] == "hw.request/1"

        late = here.hw("stop", "stubborn", "--json", "--timeout", "0.2")
        assert (late.code, late.json["schema"], late.json["status"]) == (124, "hw.request/1", "open")

        (here.folder / "bad.yaml").write_text("platform: test\nservices: {a: {comand: [x]}}\n")
        for command in ("apply", "plan"):
            bad = here.hw(command, "bad.yaml", "--json")
            assert (bad.code, bad.json["schema"], bad.json["code"]) == (2, "hw.error/1", "invalid_configuration")
            assert bad.json["detail"]["mistakes"][0]["line"] == 2 and "comand" in bad.err
        invalid = here.hw("validate", "bad.yaml", "--json")
        assert (invalid.code, invalid.json["schema"], invalid.json["valid"]) == (2, "hw.validate/1", False)
        unknown = here.hw("why", "nope", "--json")
        assert (unknown.code, unknown.json["kind"]) == (4, "NotFound")
