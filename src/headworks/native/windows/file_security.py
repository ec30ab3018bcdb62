"""Reads the owners and access control lists of files, and the accounts that they name. SIDs are strings."""

import os
import sys
from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from pathlib import Path, PurePath

assert sys.platform == "win32"

import pywintypes
import win32api
import win32net  # type: ignore[import-untyped]
import win32security

from headworks.native.access_control import (
    ADMINISTRATORS,
    EVERYONE,
    GENERIC_ALL,
    SYSTEM,
    AccessEntry,
    CodePath,
    ExposedCode,
    FileSecurity,
    explain,
    find_exposures,
)

MEMBER_NAMES_LEVEL = 3  # LOCALGROUP_MEMBERS_INFO_3
MEMBERS_BYTES_MAX = 1 << 20
_UNRESTRICTED = AccessEntry(EVERYONE, GENERIC_ALL)


def exposed_code(code_paths: Iterable[CodePath], owned: Path) -> ExposedCode | None:
    """Check the code of a service that runs as the owner of `owned`. Administrators are trusted. Raises OSError."""
    account = owning_user(owned)
    read = cache(security_of)
    paths = list(code_paths)
    exposures = find_exposures(paths, read, {account})
    if exposures:  # looking up accounts can involve a domain controller
        exposures = find_exposures(paths, read, {account, *administrators()})
    return explain(exposures, account, name_of) if exposures else None


def security_of(path: PurePath) -> FileSecurity:
    """Raises OSError. A file system without ACLs, such as FAT, is open to everyone."""
    parts = win32security.OWNER_SECURITY_INFORMATION | win32security.DACL_SECURITY_INFORMATION
    try:
        descriptor = win32security.GetNamedSecurityInfo(str(path), win32security.SE_FILE_OBJECT, parts)
    except pywintypes.error as error:
        raise OSError(0, error.strerror.rstrip("."), str(path), error.winerror) from None
    owner = descriptor.GetSecurityDescriptorOwner()
    acl = descriptor.GetSecurityDescriptorDacl()
    entries = [_UNRESTRICTED] if acl is None else []
    for index in range(0 if acl is None else acl.GetAceCount()):
        try:
            (kind, flags), mask, *_, sid = acl.GetAce(index)
        except NotImplementedError:  # pywin32 cannot read conditional entries
            entries.append(_UNRESTRICTED)
            continue
        if kind == win32security.ACCESS_ALLOWED_ACE_TYPE:
            is_inherit_only = bool(flags & win32security.INHERIT_ONLY_ACE)
            entries.append(AccessEntry(_text(sid), mask & 0xFFFF_FFFF, is_inherit_only))
    return FileSecurity(EVERYONE if owner is None else _text(owner), tuple(entries), os.path.isdir(path))


def current_user() -> str:
    """The account of this process."""
    token = win32security.OpenProcessToken(win32api.GetCurrentProcess(), win32security.TOKEN_QUERY)
    return _text(win32security.GetTokenInformation(token, win32security.TokenUser)[0])


def owning_user(path: PurePath) -> str:
    """The owner of a path, or the current user if that is a group or SYSTEM."""
    owner = security_of(path).owner
    with suppress(pywintypes.error):
        kind = win32security.LookupAccountSid(None, win32security.ConvertStringSidToSid(owner))[2]
        if kind == win32security.SidTypeUser and owner != SYSTEM:
            return owner
    return current_user()


def name_of(sid: str) -> str:
    """The name with its domain, in the language of this Windows; the SID itself if it is unknown."""
    with suppress(pywintypes.error):
        name, domain, _ = win32security.LookupAccountSid(None, win32security.ConvertStringSidToSid(sid))
        return f"{domain}\\{name}" if domain else str(name)
    return sid


def administrators() -> set[str]:
    """The direct members of the local group Administrators, as far as they can be looked up."""
    group = name_of(ADMINISTRATORS).rpartition("\\")[2]
    sids = set()
    with suppress(pywintypes.error):
        for member in win32net.NetLocalGroupGetMembers(None, group, MEMBER_NAMES_LEVEL, 0, MEMBERS_BYTES_MAX)[0]:
            with suppress(pywintypes.error):
                sids.add(_text(win32security.LookupAccountName(None, member["domainandname"])[0]))
    return sids


def _text(sid: object) -> str:
    return str(win32security.ConvertSidToStringSid(sid))
