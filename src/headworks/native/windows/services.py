"""Installs and starts Windows services, whose process is `service_host.py`.

A service runs as the platform's user. As LocalSystem, it would give that user's files an administrator's privileges.
A virtual account would be locked out of the private directories that the user's commands create in the home.
"""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

assert sys.platform == "win32"

import pywintypes
import win32security
import win32service

from headworks.native import PROTECTED_VARIABLE
from headworks.native.service_definition import ServiceDefinition
from headworks.native.windows import file_security, service_host
from headworks.native.windows.kernel32 import IS_WINE

NEEDS_PASSWORD = True
RESTART_DELAY_MS = 1000
PRESHUTDOWN_TIMEOUT_MS = 90_000
_HOST = (
    f"import os, sys; os.environ['{PROTECTED_VARIABLE}'] = '1'; sys.path.append(sys.argv.pop(1)); "
    f"from {service_host.__name__} import main; main()"
)


@contextmanager
def _service_control(access: int = win32service.SC_MANAGER_CONNECT) -> Iterator[Any]:
    """Yield the service control manager, and convert the errors of pywin32. Handles close with their last reference."""
    try:
        yield win32service.OpenSCManager(None, None, access)
    except pywintypes.error as error:
        raise OSError(0, error.strerror.rstrip("."), None, error.winerror) from None


def user_of(directory: Path) -> str:
    """The account of a service: the owner of this directory."""
    return file_security.name_of(file_security.owning_user(directory))


def describe(service: ServiceDefinition) -> str:
    """The command line. It names the base interpreter, because that of a virtual environment is only a launcher."""
    python = getattr(sys, "_base_executable", sys.executable)
    host = [python, "-I", "-S", "-c", _HOST, Path(__file__).parents[3]]
    return subprocess.list2cmdline([*host, service.name, service.log, service.pid_file, *service.argv])


def install(service: ServiceDefinition, password: str) -> str:
    """Install or update the service for its user. The current user must be an administrator."""
    with _service_control(win32service.SC_MANAGER_CREATE_SERVICE) as manager:
        account = service.user
        sid = win32security.LookupAccountName(None, account)[0]
        _enable_logon(account, sid, password)
        kind = (win32service.SERVICE_WIN32_OWN_PROCESS, win32service.SERVICE_AUTO_START)
        settings = (*kind, win32service.SERVICE_ERROR_NORMAL, describe(service), None, 0, None, account, password)
        access = win32service.SERVICE_ALL_ACCESS
        if is_installed(service.name):
            handle = win32service.OpenService(manager, service.name, access)
            win32service.ChangeServiceConfig(handle, *settings, service.name)
        else:
            handle = win32service.CreateService(manager, service.name, service.name, access, *settings)
        restart = [(win32service.SC_ACTION_RESTART, RESTART_DELAY_MS)]
        recovery = {"ResetPeriod": 0, "RebootMsg": None, "Command": None, "Actions": restart}
        win32service.ChangeServiceConfig2(handle, win32service.SERVICE_CONFIG_FAILURE_ACTIONS, recovery)
        win32service.ChangeServiceConfig2(handle, win32service.SERVICE_CONFIG_PRESHUTDOWN_INFO, PRESHUTDOWN_TIMEOUT_MS)
        is_elevated = win32security.ConvertSidToStringSid(sid) in {
            file_security.current_user(),
            *file_security.administrators(),
        }
        if not IS_WINE:  # it implements neither setting
            # Without this flag, only a crash restarts the host, but not a failure that it reports.
            win32service.ChangeServiceConfig2(handle, win32service.SERVICE_CONFIG_FAILURE_ACTIONS_FLAG, True)
            if not is_elevated:  # services may impersonate their clients by default, which is a way to become SYSTEM
                privileges = [win32security.SE_CHANGE_NOTIFY_NAME]
                win32service.ChangeServiceConfig2(
                    handle, win32service.SERVICE_CONFIG_REQUIRED_PRIVILEGES_INFO, privileges
                )
        _allow_start(handle, sid)
    result = f"the service {service.name} starts at boot as {account}; repeat this command when the password changes"
    if is_elevated:
        result += "\nits units get an administrator's rights; to avoid that, start the platform from a standard account"
    return result


def _enable_logon(account: str, sid: Any, password: str) -> None:
    """Grant "Log on as a service" and try it. Windows would not check the password until the next boot."""
    policy = win32security.LsaOpenPolicy(None, win32security.POLICY_CREATE_ACCOUNT | win32security.POLICY_LOOKUP_NAMES)
    win32security.LsaAddAccountRights(policy, sid, ["SeServiceLogonRight"])
    domain, _, user = account.rpartition("\\")
    kind = win32security.LOGON32_LOGON_SERVICE
    win32security.LogonUser(user, domain, password, kind, win32security.LOGON32_PROVIDER_DEFAULT)


def _allow_start(handle: Any, sid: Any) -> None:
    """Let `hw up` start the service without elevation."""
    descriptor = win32service.QueryServiceObjectSecurity(handle, win32security.DACL_SECURITY_INFORMATION)
    acl = descriptor.GetSecurityDescriptorDacl()
    rights = win32service.SERVICE_START | win32service.SERVICE_QUERY_STATUS | win32service.SERVICE_QUERY_CONFIG
    acl.AddAccessAllowedAce(win32security.ACL_REVISION, rights, sid)
    descriptor.SetSecurityDescriptorDacl(True, acl, False)
    win32service.SetServiceObjectSecurity(handle, win32security.DACL_SECURITY_INFORMATION, descriptor)


def is_installed(name: str) -> bool:
    """Whether the service exists."""
    with suppress(OSError), _service_control() as manager:
        win32service.OpenService(manager, name, win32service.SERVICE_QUERY_STATUS)
        return True
    return False


def requires_protected_code(name: str) -> bool:
    """Whether the service refuses to run code that other accounts can modify. Those of 0.4.0 do not."""
    with suppress(OSError), _service_control() as manager:
        handle = win32service.OpenService(manager, name, win32service.SERVICE_QUERY_CONFIG)
        command_line = win32service.QueryServiceConfig(handle)[3]
        return PROTECTED_VARIABLE in command_line
    return False


def start(name: str) -> bool:
    """Start the service, and return whether that was possible."""
    with suppress(OSError), _service_control() as manager:
        win32service.StartService(win32service.OpenService(manager, name, win32service.SERVICE_START), None)
        return True
    return False


def start_command(name: str) -> str:
    """Empty, because the service's user may start it."""
    return ""


def remove(name: str) -> None:
    """Delete the service. Windows does so once it has stopped."""
    with _service_control() as manager:
        win32service.DeleteService(win32service.OpenService(manager, name, win32service.SERVICE_ALL_ACCESS))
