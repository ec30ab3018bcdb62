"""Ctrl-C while `hw` still imports its commands, as on a busy machine."""

import signal
import subprocess
import sys

import pytest

START = """
import os, signal, sys

class Interrupted:
    def find_spec(self, name, path=None, target=None):
        if name == "headworks.cli.context":
            os.kill(os.getpid(), signal.SIGINT)

sys.meta_path.insert(0, Interrupted())
signal.signal(signal.SIGINT, {handler})
sys.argv = ["hw", "--version"]
from headworks.cli.entry_point import run
run()
"""


END = """
import atexit, sys, threading, time
from headworks.cli.entry_point import end_quickly

class Freed:
    def __del__(self):
        print("freed")

kept = Freed()
atexit.register(print, "at exit")
if "wait" in sys.argv:
    threading.Thread(target=lambda: print("thread", time.sleep(0.1))).start()
sys.stdout.write("written ")
end_quickly(3)
sys.exit(3)
"""


@pytest.mark.parametrize(
    ("words", "out"), [((), "written at exit\n"), (("wait",), "written thread None\nat exit\nfreed\n")]
)
def test_the_fast_exit_preserves_output_and_exit_status(words: tuple[str, ...], out: str) -> None:
    done = subprocess.run([sys.executable, "-c", END, *words], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (3, out, "")


@pytest.mark.parametrize(
    ("handler", "code"),
    [("signal.default_int_handler", -signal.SIGINT), ("signal.SIG_IGN", 0)],
    ids=["heard", "ignored"],
)
def test_interrupting_cli_startup_exits_silently(handler: str, code: int) -> None:
    done = subprocess.run(
        [sys.executable, "-c", START.format(handler=handler)], capture_output=True, text=True, check=False
    )
    assert (done.returncode, done.stderr) == (code, "")
