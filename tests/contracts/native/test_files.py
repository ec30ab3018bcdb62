"""The contract of `native.files`."""

import os
import subprocess
import sys
import threading

import pytest

from headworks.native import files


@pytest.fixture
def path(tmp_path):
    return tmp_path / "Zähler 1"


@pytest.fixture
def fd(path):
    descriptor = files.open_descriptor(path, os.O_RDWR | os.O_CREAT)
    yield descriptor
    os.close(descriptor)


def test_descriptors_are_binary_and_not_inherited(fd):
    os.write(fd, b"a\nb\r\n\x1ac")
    assert files.read_at(fd, 100, 0) == b"a\nb\r\n\x1ac"
    assert not os.get_inheritable(fd)


def test_files_support_positioned_reads_and_writes(fd):
    assert files.write_at(fd, memoryview(b"xyz"), 2) == 3
    assert files.read_at(fd, 3, 1) == b"\0xy"
    assert files.read_at(fd, 3, 1 << 33) == b""


def test_open_raises_the_standard_errors(fd, path):
    with pytest.raises(FileExistsError):
        files.open_descriptor(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL)
    with pytest.raises(FileNotFoundError):
        files.open_descriptor(path.with_name("missing"), os.O_RDONLY)


def test_allocation_keeps_the_content_and_never_shrinks(fd):
    os.write(fd, b"abc")
    files.allocate(fd, 5)
    files.allocate(fd, 1)
    assert files.read_at(fd, 100, 0) == b"abc\0\0"


def test_a_deleted_file_stays_readable_through_its_descriptor(fd, path):
    os.write(fd, b"abc")
    path.unlink()
    assert files.read_at(fd, 3, 0) == b"abc"


def test_the_name_of_a_removed_file_is_free_while_it_is_open(path):
    path.write_bytes(b"old")
    reader = files.open_descriptor(path, os.O_RDONLY)
    files.remove_files(path.with_name("missing"), path)
    assert all(map(files.is_artifact, os.listdir(path.parent)))
    path.write_bytes(b"new")
    assert files.read_at(reader, 3, 0) == b"old"
    os.close(reader)
    assert os.listdir(path.parent) == [path.name]
    assert files.read_file(path) == b"new"


def test_a_replacement_outlasts_a_brief_reader(path):
    path.write_bytes(b"old")
    path.with_name("new").write_bytes(b"new")
    threading.Timer(0.05, path.open("rb").close).start()
    files.replace_file(path.with_name("new"), path)
    assert files.read_file(path) == b"new"


def test_a_directory_replaces_an_empty_one(path):
    path.mkdir()
    (path.with_name("new") / "child").mkdir(parents=True)
    files.replace_file(path.with_name("new"), path)
    assert os.listdir(path) == ["child"]


def test_a_directory_does_not_replace_one_with_content(path):
    (path / "kept").mkdir(parents=True)
    path.with_name("new").mkdir()
    with pytest.raises(OSError, match="Zähler"):
        files.replace_file(path.with_name("new"), path)
    assert os.listdir(path) == ["kept"]


def test_a_file_does_not_replace_a_directory(path):
    path.mkdir()
    path.with_name("new").touch()
    with pytest.raises(OSError, match="Zähler"):
        files.replace_file(path.with_name("new"), path)
    assert path.is_dir()


def test_a_file_can_be_truncated_under_a_reader(fd, path):
    os.write(fd, b"abcdef")
    with path.open("rb") as reader:
        files.set_size(fd, 2)
        assert reader.read() == b"ab"


def test_syncing_a_tree_keeps_a_file_read_only(path):
    path.write_bytes(b"abc")
    path.chmod(0o444)
    files.sync_file_system(path.parent)
    assert not path.stat().st_mode & 0o200


@pytest.mark.parametrize("name", ["", ".", "..", "a/b", "a\0"])
def test_a_name_cannot_leave_its_directory(name):
    assert not files.is_valid_name(name)


@pytest.mark.parametrize("name", ["..\\a", "C:a", "a.", "a ", "NUL", "aux.x-0", "com1.json"])
def test_only_windows_reserves_further_names(name):
    assert files.is_valid_name(name) == (os.name != "nt")
    assert files.is_valid_name("console.json")


def test_a_child_appends_to_a_log_that_was_truncated(path):
    with open(path, "ab", buffering=0, opener=files.open_descriptor) as log:
        log.write(b"rotated")
        os.truncate(path, 0)
        subprocess.run([sys.executable, "-c", "print('new', end='')"], stdout=log, check=True)
    assert path.read_bytes() == b"new"
