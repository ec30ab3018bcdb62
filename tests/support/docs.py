"""Parses the documentation into pages, links and executable blocks.

A fenced block is executed if its first line has an annotation:

    ```yaml file=platform.yaml    the text is written to that file of the page's folder
    ```console run                the lines that begin with `$ ` are run there, the others are what they print

Output lines must appear in order. A number matches any number, `…` matches anything, and runs of spaces count as one. A
command must exit with status 0 unless it ends in a comment such as `# exit code 2`. `append=platform.yaml` appends the
text to the file. Annotations may also be in a comment above the block: `<!-- file=platform.yaml -->`. The output
of `hw topic tail TOPIC --raw` must match exactly, unless it has a `…`.
"""

import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from support import warm_hw
from support.processes import end, with_environment
from support.waiting import TIMEOUT_S, wait_for

ROOT = Path(__file__).resolve().parents[2]
PAGES = sorted([*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md"), *(ROOT / "examples").rglob("*.md")])
COMMAND_S = 170.0

_FENCE = re.compile(r"^( *)(`{3,})([^`\n]*)\n(.*?)^\1\2 *$", re.MULTILINE | re.DOTALL)
_COMMENT = re.compile(r"<!-- (.*?) -->\n\s*$")
_EXIT = re.compile(r"\s+# exit code (\d+)$")
_PLAIN_HW = re.compile(r"""hw (?:[\w ./:=@,+-]|'[^']*'|"[^"$`\\]*")*""")  # the shell would only split and unquote it
_PATIENT = re.compile(  # safe to retry
    r"hw (?:--home \S+ )?(ps|logs|status|why|events|requests|next|graph|alert ls|values devices)\b"
)
# Output that varies between runs, and the patterns that match it: durations, then any other number.
_VARYING = re.compile(r"(?P<span>\d+(?:\.\d+)? (?:ms|s|min|h|d)\b(?: \d+ (?:s|min|h)\b)?)|…|<?\d+(?:\.\d+)?")
_TODAY = re.compile(r"\d{4}-\d\d-\d\d (?=\d\d:\d\d:\d\d)")  # a time of today is printed without its day
_SPAN = r"[0-9.]+ (?:ms|s|min|h|d)(?: [0-9]+ (?:s|min|h))?"


@dataclass(frozen=True)
class Block:
    """A fenced block; `words` are the annotations after its language."""

    page: Path
    line: int
    language: str
    words: tuple[str, ...]
    text: str

    def word(self, name: str) -> str:
        """The value of a `name=value` annotation, or an empty string."""
        return next((word.partition("=")[2] for word in self.words if word.startswith(f"{name}=")), "")

    @property
    def file(self) -> str:
        """The file to which the block is written."""
        return self.word("file")

    @property
    def runs(self) -> bool:
        return "run" in self.words


def blocks(page: Path) -> list[Block]:
    text = page.read_text(encoding="utf-8")
    parsed = []
    for match in _FENCE.finditer(text):
        comment = _COMMENT.search(text, 0, match.start())
        language, *words = match[3].split() or [""]
        words += comment[1].split() if comment else []
        body = re.sub(rf"^{match[1]}", "", match[4], flags=re.MULTILINE)
        parsed.append(Block(page, text.count("\n", 0, match.start()) + 1, language, tuple(words), body))
    return parsed


class Follower:
    """Follows the instructions of a page in a private directory and home."""

    def __init__(self, root: Path) -> None:
        self.root, self.folder = root, root / "here"
        self.folder.mkdir()
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ.get('PATH', '')}"
        self.env = {"PATH": path, "HOME": str(root), "LANG": "C.UTF-8", "NO_COLOR": "1"}

    def follow(self, block: Block) -> None:
        """Write the block's file, or run its commands and compare their output."""
        if name := block.file or block.word("append"):
            target = self.folder / name
            target.parent.mkdir(parents=True, exist_ok=True)
            with target.open("w" if block.file else "a", encoding="utf-8") as file:
                file.write(block.text)
        if not block.runs:
            return
        for command, printed in steps(block.text):
            try:
                self._run(command, printed)
            except AssertionError as error:
                text = f"{block.page.relative_to(ROOT)}:{block.line}: $ {command}\n{error}\n{self.hw('events')}"
                raise AssertionError(text) from None

    def hw(self, *words: str) -> str:
        """The output of `hw`, regardless of its exit status."""
        program = str(Path(sys.executable).with_name("hw"))
        done = subprocess.run(
            [program, *words], env=self.env, capture_output=True, text=True, timeout=COMMAND_S, check=False
        )
        return done.stdout

    def _shell(self, command: str) -> subprocess.CompletedProcess[bytes]:
        """Run a command line, with stderr merged into stdout. A plain `hw` is forked, as by `Site.hw`."""
        if _PLAIN_HW.fullmatch(command) and os.environ.get("PROGRAM_STARTS") != "all":
            done = warm_hw.call(shlex.split(command)[1:], self.env, self.folder, COMMAND_S, merge_stderr=True)
            if done is not None:
                return done
        return subprocess.run(
            ["/bin/sh", "-c", command],
            cwd=self.folder,
            env=self.env,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=COMMAND_S,
            check=False,
        )

    def _run(self, command: str, printed: list[str]) -> None:
        code = int(match[1]) if (match := _EXIT.search(command)) else 0
        is_exact = bool(printed and "…" not in str(printed) and re.fullmatch(r"hw topic tail \S+ --raw", command))

        def once() -> bool:
            done = self._shell(_EXIT.sub("", command))
            text = done.stdout.decode("utf-8", "replace")
            assert done.returncode == code, f"exit code {done.returncode}, not {code}:\n{text}"
            assert (missing := unseen(printed, text)) is None, f"it does not print:\n{missing}\nbut:\n{text}"
            assert not is_exact or text.splitlines() == printed, f"it prints:\n{text}"
            return True

        if is_exact or _PATIENT.match(command):
            wait_for(once, f"what `{command}` shows", timeout_s=TIMEOUT_S)
        else:
            once()


def steps(text: str) -> Iterator[tuple[str, list[str]]]:
    """Each command with the lines that it prints."""
    command, printed = "", []
    for line in text.splitlines():
        if command.endswith("\\"):
            command = command[:-1] + line.removeprefix("> ")
        elif line.startswith("$ "):
            if command:
                yield command, printed
            command, printed = line.removeprefix("$ "), []
        elif line.strip():
            printed.append(line)
    if command:
        yield command, printed


def unseen(printed: list[str], text: str) -> str | None:
    """The first expected line that is missing or out of order, or None."""
    lines = iter([_TODAY.sub("", " ".join(line.split())) for line in text.splitlines()])
    for line in printed:
        pattern, at, words = "", 0, _TODAY.sub("", " ".join(line.split()))
        for match in _VARYING.finditer(words):
            varying = _SPAN if match["span"] else ".*" if match[0] == "…" else "<?[0-9.]+"
            pattern += re.escape(words[at : match.start()]) + varying
            at = match.end()
        if not any(re.fullmatch(pattern + re.escape(words[at:]), candidate) for candidate in lines):
            return line
    return None


@contextmanager
def follower() -> Iterator[Follower]:
    """A temporary home directory. Its platforms are stopped afterwards."""
    root = Path(tempfile.mkdtemp(prefix="hw-"))
    root.chmod(0o711)  # under root, a database server runs as its own user
    user = Follower(root)
    try:
        yield user
    finally:
        for home in [path for path in (root / ".headworks").glob("*") if (path / "runtime").is_dir()]:
            try:
                user.hw("down", "--force", "--home", str(home))
            finally:
                end(with_environment("HEADWORKS_HOME", str(home)))
        shutil.rmtree(root, ignore_errors=True)
