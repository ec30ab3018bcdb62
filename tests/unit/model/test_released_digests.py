"""Digests and home formats equal those that released versions computed, so that an update restarts no unit."""

import json

import msgspec
import pytest

from headworks.model.specs import PlatformSpec
from support import offer
from support.digest_samples import load_files, results

COMMITS = sorted(path.parent.name for path in offer.OLDER.glob("*/digests.txt.xz"))


def samples_with(key: str, commit: str) -> list[dict]:
    samples = [sample for sample in map(json.loads, sorted(offer.older(commit, "digests"))) if key in sample]
    assert samples
    return samples


@pytest.mark.parametrize("commit", COMMITS)
def test_stored_specs_keep_their_digests_and_formats(commit: str) -> None:
    for sample in samples_with("spec", commit):
        spec = msgspec.json.decode(json.dumps(sample["spec"]), type=PlatformSpec)
        for name, unit in spec.units.items():
            if commit == "d0bffccb" and unit.provides and any(client.read_only for client in unit.provides.clients):
                sample["results"]["units"][name][1] = 5  # 0.3.0 overlooked the clients of a replicated service
        assert results(spec) == sample["results"], spec


@pytest.mark.parametrize("commit", COMMITS)
def test_unchanged_files_keep_their_digests_and_formats(commit: str) -> None:
    """Fails if the default of a new key differs from the default of its spec field."""
    for sample in samples_with("files", commit):
        assert results(load_files(sample["files"])) == sample["results"]
