"""Compiles the JMX client that smoke tests use. Run `make jmx` after changing JmxQuery.java.

The class ships in the package, because users may have no compiler. It embeds the digest of its source, so that a test
can detect an outdated class.
"""

import hashlib
import re
import subprocess
from pathlib import Path

FOLDER = Path(__file__).parents[1] / "src/headworks/host/smoke_tests"
SOURCE, CLASS = FOLDER / "JmxQuery.java", FOLDER / "JmxQuery.class"
DIGEST = re.compile(r'(SOURCE = ")(\w*)(")')
JAVA = "8"  # and all later ones


def digest() -> str:
    """Return the digest of the source, excluding the embedded digest."""
    return hashlib.sha256(DIGEST.sub(r"\1\3", SOURCE.read_text()).encode()).hexdigest()[:32]


def main() -> None:
    """Write the digest into the source, and compile it."""
    SOURCE.write_text(DIGEST.sub(rf"\g<1>{digest()}\3", SOURCE.read_text()))
    options = ["--release", JAVA, "-Xlint:-options", "-g:none", "-d", str(FOLDER)]
    subprocess.run(["javac", *options, str(SOURCE)], check=True)


if __name__ == "__main__":
    main()
