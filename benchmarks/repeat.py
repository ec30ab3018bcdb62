"""Run a benchmark several times, and print its output with the median of each number.

    python benchmarks/repeat.py 3 factory --seconds 30

This is for scripts without `--rounds`. The description of the machine is that of the first round.
"""

import argparse
import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

NUMBER = re.compile(r"(\d+(?:,\d{3})*(?:\.\d+)?)")


def median_line(lines: Sequence[str]) -> str:
    """Raises ValueError if the lines differ in more than their numbers and spacing."""
    if ", load " in lines[0]:
        return lines[0]
    if len({"".join(NUMBER.sub("#", line).split()) for line in lines}) > 1:
        raise ValueError(f"the rounds disagree: {lines}")
    rounds = [NUMBER.split(line) for line in lines]
    parts = list(rounds[0])
    for index in range(1, len(parts), 2):
        numbers = sorted((pieces[index] for pieces in rounds), key=lambda text: float(text.replace(",", "")))
        parts[index] = numbers[len(numbers) // 2]
    return "".join(parts)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("rounds", type=int)
    parser.add_argument("benchmark")
    parser.add_argument("options", nargs=argparse.REMAINDER)
    arguments = parser.parse_args()
    command = [sys.executable, Path(__file__).with_name(f"{arguments.benchmark}.py"), *arguments.options]
    outputs = []
    for _ in range(arguments.rounds):
        output = subprocess.check_output(command, text=True)
        print(output, file=sys.stderr, flush=True)
        outputs.append(output.splitlines())
    for lines in zip(*outputs, strict=True):
        print(median_line(lines))


if __name__ == "__main__":
    main()
