"""Restricts a directory by an ACL that everything in it inherits."""

import errno
import os
import re
import sys
from pathlib import Path

assert sys.platform == "win32"

import win32api
import win32security

SYSTEM, ADMINISTRATORS = "SY", "BA"
# Matches a missing ACL, or a grant to everyone or to all authenticated, local, interactive or domain users.
_GRANT_TO_ALL = re.compile(r"NO_ACCESS_CONTROL|\(A;[^)]*;(?:WD|AU|BU|IU|DU)\)")
_DACL = win32security.DACL_SECURITY_INFORMATION


def make_private_directory(path: Path, mode: int) -> None:
    """Create a directory, and admit only this user, the system and administrators.

    An existing directory is restricted only if it inherits its ACL. One that is shared on purpose, such as a drive or
    ProgramData, raises OSError.
    """
    path.mkdir(parents=True, exist_ok=True)
    try:
        sddl = _read_acl(str(path))
        has_own_acl = sddl.startswith("D:P") or os.path.ismount(path)
        if has_own_acl and _GRANT_TO_ALL.search(sddl):
            raise OSError(errno.EINVAL, "it is shared with all users", str(path))
        if not has_own_acl:
            _restrict(str(path))
    except win32security.error as error:
        raise OSError(0, error.strerror, str(path), error.winerror) from None


def _read_acl(path: str) -> str:
    descriptor = win32security.GetNamedSecurityInfo(path, win32security.SE_FILE_OBJECT, _DACL)
    sddl = win32security.ConvertSecurityDescriptorToStringSecurityDescriptor(
        descriptor, win32security.SDDL_REVISION_1, _DACL
    )
    return str(sddl)


def _restrict(path: str) -> None:
    token = win32security.OpenProcessToken(win32api.GetCurrentProcess(), win32security.TOKEN_QUERY)
    user = win32security.ConvertSidToStringSid(win32security.GetTokenInformation(token, win32security.TokenUser)[0])
    sddl = "D:P" + "".join(f"(A;OICI;FA;;;{account})" for account in (user, SYSTEM, ADMINISTRATORS))
    descriptor = win32security.ConvertStringSecurityDescriptorToSecurityDescriptor(sddl, win32security.SDDL_REVISION_1)
    parts = _DACL | win32security.PROTECTED_DACL_SECURITY_INFORMATION
    acl = descriptor.GetSecurityDescriptorDacl()
    win32security.SetNamedSecurityInfo(path, win32security.SE_FILE_OBJECT, parts, None, None, acl, None)
