"""Run a benchmark and replace its table in docs/benchmarks.md or benchmarks/results.md.

    python benchmarks/write.py supervision --units 1000 --rounds 3
    python benchmarks/write.py --all    # each published table, with the command above it

Arguments after the name are passed to the benchmark. Only the text between that benchmark's markers changes.
"""

import re
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).parent
MANUAL_PAGE = HERE.parent / "docs" / "benchmarks.md"
RESULTS_PAGE = HERE / "results.md"
PUBLISHED = re.compile(r"-->\n\n`python benchmarks/(\w+)\.py(.*)`$", re.MULTILINE)


def with_results(page: str, name: str, command: str, printed: str) -> str:
    """Replace the text between the markers of a benchmark, or append a new section."""
    body = printed.strip() if "| --" in printed or "|--" in printed else f"```text\n{printed.strip()}\n```"
    part = f"<!-- {name} -->\n\n`{command}`\n\n{body}\n\n<!-- end of {name} -->"
    marks = re.compile(rf"<!-- {name} -->.*?<!-- end of {name} -->", re.DOTALL)
    if marks.search(page):
        return marks.sub(lambda _: part, page)
    return f"{page.rstrip()}\n\n## {name.replace('_', ' ').capitalize()}\n\n{part}\n"


def publish(script: str, options: list[str]) -> None:
    """A script that fails or only shows its help changes nothing."""
    done = subprocess.run(
        [sys.executable, HERE / f"{script}.py", *options], stdout=subprocess.PIPE, text=True, check=False
    )
    print(done.stdout)
    if done.returncode or {"-h", "--help"} & set(options):
        sys.exit(done.returncode)
    name = options[1] if script == "repeat" else script
    command = " ".join(["python", f"benchmarks/{script}.py", *options])
    page = MANUAL_PAGE if f"<!-- {name} -->" in MANUAL_PAGE.read_text() else RESULTS_PAGE
    page.write_text(with_results(page.read_text(), name, command, done.stdout))


def main() -> None:
    names = sorted(path.stem for path in HERE.glob("*.py") if "argparse" in path.read_text())
    if sys.argv[1:] == ["--all"]:
        for script, options in PUBLISHED.findall(MANUAL_PAGE.read_text() + RESULTS_PAGE.read_text()):
            publish(script, options.split())
    elif sys.argv[1:] and sys.argv[1] in names:
        publish(sys.argv[1], sys.argv[2:])
    else:
        sys.exit(f"usage: python benchmarks/write.py --all | {{{','.join(names)}}} [its options]")


if __name__ == "__main__":
    main()
