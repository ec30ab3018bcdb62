"""Reads the version of a server. The system process uses this module, so it must not import the schema."""

import re
import subprocess
from collections.abc import Sequence
from typing import Any

from headworks.config.reading.confinement import may_probe


def reported_version(command: Sequence[str], timeout_s: float, **options: Any) -> str:
    """The first version that the command prints, or "". `options` are for Popen. Raises TimeoutExpired."""
    if not may_probe(command):
        return ""
    try:
        result = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=timeout_s, check=False, **options
        )
    except OSError:
        return ""
    match = re.search(rb"\d+(\.\d+)+", result.stdout + result.stderr)
    return match[0].decode() if match and result.returncode != 127 else ""  # 127: the loader names a missing library


def major(version: str) -> str:
    """The first component of a version."""
    return version.partition(".")[0]
