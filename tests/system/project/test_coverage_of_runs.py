"""The gate and the shards together select every test that pytest can collect."""

import os
import subprocess
import sys

from budget import Budget
from stages import files_by_pool
from suite import Suite
from support.tidy import ROOT


def collected(*arguments: str, is_gate: bool = False) -> set[str]:
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q", "-p", "no:cacheprovider", *arguments]
    variables = os.environ | {"TEST_GATE": "1" if is_gate else ""}
    done = subprocess.run(command, cwd=ROOT, env=variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-5000:] + done.stderr
    return {line for line in done.stdout.splitlines() if line.startswith("tests/") and "::" in line}


def test_the_gate_and_the_shards_select_every_test() -> None:
    suite = Suite(ROOT)
    gate = suite.gate()
    in_gate = set()
    for files in files_by_pool(list(gate.tests)).values():
        in_gate |= collected(*gate.arguments(files), "-m", "not slow", is_gate=True)
    shard_files = [file for shard in Budget(suite).shards().values() for file in shard]
    everything = collected()
    assert len(everything) > len(in_gate) and len(shard_files) == len(set(shard_files))
    assert {test for test in everything - in_gate if test.partition("::")[0] not in shard_files} == set()

    functions = {test.partition("[")[0] for test in in_gate}
    listed = {argument for argument in gate.arguments(gate.tests) if "::" in argument}
    assert listed - functions == set(), "every case of these tests is marked slow"
