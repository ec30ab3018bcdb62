"""The tested versions narrow a download. With micromamba: tests/system/recipes/test_tested_downloads.py."""

from headworks.operations.services.tested_versions import NOT_DOWNGRADABLE, read_versions, with_tested_versions


def test_a_matching_request_gets_the_tested_version() -> None:
    version = read_versions()["postgresql"]
    for package in ("postgresql", f"postgresql={version.partition('.')[0]}", f"postgresql={version}"):
        assert with_tested_versions([package, "curl"]) == [f"postgresql=={version}", "curl"]


def test_a_request_for_another_version_is_unchanged() -> None:
    version = read_versions()["postgresql"]
    packages = ["postgresql=16", f"postgresql={version[0]}", f"postgresql={version}1", "unknown=1"]
    assert with_tested_versions(packages) == packages


def test_existing_data_is_protected_from_a_downgrade() -> None:
    versions = read_versions()
    assert versions.keys() >= NOT_DOWNGRADABLE
    narrowed = with_tested_versions(["redis-server", "restic"], has_data=True)
    assert narrowed == ["redis-server", f"restic=={versions['restic']}"]
