"""Reboots the machine once and runs the checks that the other modules appended to `vm.after_reboot`."""

from support.vm import Vm, eventually

BOOT_ID = "cat /proc/sys/kernel/random/boot_id"


def test_everything_recovers_after_a_reboot(exclusive_vm: Vm) -> None:
    vm = exclusive_vm
    assert vm.after_reboot, "run this test together with a module that registers a check"
    before = vm.run(BOOT_ID)
    vm.attempt("systemctl reboot")  # the connection may close first
    eventually(lambda: vm.run(BOOT_ID) != before, "the reboot")
    failures = []
    for check in vm.after_reboot:
        try:
            check()
        except AssertionError as failure:
            failures.append(failure)
    if failures:
        raise ExceptionGroup("checks failed after the reboot", failures)
