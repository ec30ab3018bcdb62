"""Which directories of a default Windows installation can hold the code of a service."""

from pathlib import PureWindowsPath

import pytest

from headworks.native.access_control import (
    ADMINISTRATORS,
    CREATOR_OWNER,
    EVERYONE,
    OWNER_RIGHTS,
    SYSTEM,
    TRUSTED_INSTALLER,
    AccessEntry,
    CodePath,
    FileSecurity,
    explain,
    find_exposures,
)

AUTHENTICATED, USERS = "S-1-5-11", "S-1-5-32-545"
PLANT, GUEST = "S-1-5-21-1-2-3-1001", "S-1-5-21-1-2-3-1002"
FULL, MODIFY, READ = 0x1F01FF, 0x1301BF, 0x1200A9
GENERIC_ALL, GENERIC_MODIFY, GENERIC_READ = 0x10000000, 0xE0010000, 0xA0000000


def acl(owner, *entries):
    return FileSecurity(
        owner, tuple(AccessEntry(*entry) for entry in ((SYSTEM, FULL), (ADMINISTRATORS, FULL), *entries))
    )


CREATED_ON_A_DRIVE = acl(ADMINISTRATORS, (USERS, READ), (AUTHENTICATED, MODIFY), (AUTHENTICATED, GENERIC_MODIFY, True))
PROGRAM_FILES = (
    (TRUSTED_INSTALLER, FULL),
    (USERS, READ),
    (USERS, GENERIC_READ, True),
    (CREATOR_OWNER, GENERIC_ALL, True),
)
PROGRAM_DATA = (USERS, READ), (USERS, 0x116), (CREATOR_OWNER, GENERIC_ALL, True)
# Other paths have the list of their nearest parent.
WINDOWS = {
    "C:/": acl(TRUSTED_INSTALLER, (USERS, READ), (AUTHENTICATED, 0x4), (AUTHENTICATED, GENERIC_MODIFY, True)),
    "C:/headworks": CREATED_ON_A_DRIVE,
    "C:/headworks/private": acl(PLANT),
    "C:/Program Files": acl(TRUSTED_INSTALLER, *PROGRAM_FILES),
    "C:/Program Files/Headworks": acl(ADMINISTRATORS, *PROGRAM_FILES),
    "C:/Program Files/Planted": acl(GUEST, *PROGRAM_FILES),
    "C:/Program Files/Open": acl(ADMINISTRATORS, (USERS, GENERIC_MODIFY, True)),
    "C:/ProgramData": acl(SYSTEM, *PROGRAM_DATA),
    "C:/ProgramData/plant": acl(ADMINISTRATORS, *PROGRAM_DATA),
    "C:/ProgramData/private": acl(PLANT, (OWNER_RIGHTS, FULL)),
    "C:/Users": acl(SYSTEM, (USERS, READ), (EVERYONE, READ), (EVERYONE, GENERIC_READ, True)),
    "C:/Users/plant": acl(SYSTEM, (PLANT, FULL)),
    "C:/Users/plant/AppData": acl(PLANT, (PLANT, FULL), ("S-1-15-3-1-2-3", FULL)),
    "C:/Users/guest": acl(SYSTEM, (GUEST, FULL)),
    "D:/": CREATED_ON_A_DRIVE._replace(owner=SYSTEM),
    "D:/private": acl(PLANT, (PLANT, FULL)),
    "E:/": FileSecurity(EVERYONE, (AccessEntry(EVERYONE, GENERIC_ALL),)),
}


def security_of(path):
    return WINDOWS.get(path.as_posix()) or security_of(path.parent)


def exposures_of(*paths, is_writable=False):
    code = [CodePath(PureWindowsPath(path), is_writable, path.endswith(".exe")) for path in paths]
    return find_exposures(code, security_of, {PLANT})


@pytest.mark.parametrize(
    "path",
    [
        "C:/Program Files/Python313/python.exe",
        "C:/Program Files/Headworks/Lib/site-packages",
        "C:/Users/plant/.headworks/plant",
        "C:/Users/plant/AppData/Local/Programs/Python/Python313/python.exe",
        "C:/ProgramData/private",
        "D:/private",
    ],
)
def test_protected_paths_are_accepted(path):
    assert exposures_of(path) == []


@pytest.mark.parametrize(
    ("path", "exposed", "sid"),
    [
        ("C:/headworks", "C:/headworks", AUTHENTICATED),
        ("C:/headworks/private", "C:/headworks", AUTHENTICATED),  # the parent can be renamed
        ("C:/", "C:/", AUTHENTICATED),
        ("C:/ProgramData/plant", "C:/ProgramData/plant", USERS),  # users can add modules
        ("C:/ProgramData/private/python.exe", "C:/ProgramData", USERS),  # users can add a pyvenv.cfg
        ("C:/Program Files/Planted/Lib", "C:/Program Files/Planted", GUEST),  # an owner can change the list
        ("C:/Program Files/Open", "C:/Program Files/Open", USERS),
        ("C:/Users/guest/plant", "C:/Users/guest", GUEST),
        ("E:/plant", "E:/", EVERYONE),
    ],
)
def test_paths_that_others_can_modify_or_replace_are_reported(path, exposed, sid):
    assert [(exposure.path.as_posix(), exposure.sids) for exposure in exposures_of(path)] == [(exposed, (sid,))]


def test_one_repair_covers_a_directory_and_its_content():
    exposures = exposures_of("C:/headworks/Scripts/python.exe", "C:/headworks/Lib", "C:/headworks")
    problem, repair = explain(exposures, PLANT, {AUTHENTICATED: "Authenticated Users"}.get)
    assert problem == r"C:\headworks can be modified by Authenticated Users"
    assert repair.splitlines()[1:] == [
        r'icacls "C:\headworks" /inheritance:d',
        r'icacls "C:\headworks" /remove:g "*S-1-5-11"',
        r'icacls "C:\headworks" /grant "*S-1-5-11:(OI)(CI)RX" "*S-1-5-32-544:(OI)(CI)F" "*S-1-5-18:(OI)(CI)F"',
    ]


def test_the_account_keeps_its_configuration():
    repair = explain(exposures_of("C:/Program Files/Planted", is_writable=True), PLANT, str).repair
    assert f'/setowner "*{PLANT}"' in repair and f'"*{PLANT}:(OI)(CI)F"' in repair


@pytest.mark.parametrize("path", ["E:/plant", "C:/ProgramData/private/python.exe", "C:/Users/guest/plant"])
def test_directories_of_windows_and_other_users_are_left_alone(path):
    assert explain(exposures_of(path), PLANT, str).repair == f"move {PureWindowsPath(path)} below Program Files"
