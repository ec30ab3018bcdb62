"""A running platform is backed up to a file, and restored over its home."""

from support.windows_site import WindowsSite


def test_a_restore_brings_back_records_data_and_configuration(windows: WindowsSite) -> None:
    configuration = """
        platform: plant
        topics: {readings: {}}
        tasks:
          fill: {command: [python, fill.py, "${data_dir}/note"], data: true}
    """
    program = """
        import pathlib, sys
        from headworks.unit import topics
        topics.write("readings", {"site": "Süd"})
        pathlib.Path(sys.argv[1]).write_text("kept")
    """
    windows.write("platform.yaml", configuration)
    original = windows.write("fill.py", program)
    windows.hw("up", "--wait")
    windows.hw("run", "fill")
    backup = windows.home.with_name("Sicherung für heute.tar")
    assert not windows.json("backup", backup)["omitted"]
    assert not list(backup.parent.glob(".hw-backup-*"))

    moved = windows.project.with_name("restored")
    windows.hw("restore", backup, "--replace", "--into", moved)
    assert (moved / "fill.py").read_bytes() == original.read_bytes()
    assert (windows.home / "volumes/main/fill/note").read_text() == "kept"
    windows.hw("up", moved, "--wait")
    assert "Süd" in windows.hw("topic", "tail", "readings").stdout
