"""Detecting OOM kills in the kernel log."""

from headworks.host.oom_kills import includes, oom_kills_in, with_oom

LOG = b"""<6>[ 2171.602029] [  pid  ]   uid  tgid total_vm      rss name
<6>[ 2171.602042] oom-kill:constraint=CONSTRAINT_MEMCG,nodemask=(null),task=python3,pid=22859,uid=0
<3>[ 2171.602073] Memory cgroup out of memory: Killed process 22859 (python3) total-vm:211880kB
"""


def test_the_oom_killed_process_is_identified() -> None:
    assert includes(oom_kills_in(LOG), 22859, since=2000)
    assert not includes(oom_kills_in(LOG), 2285, since=2000)
    assert not includes(oom_kills_in(b""), 22859, since=2000)


def test_an_older_process_with_the_same_pid_is_ignored() -> None:
    assert not includes(oom_kills_in(LOG), 22859, since=2200)


def test_other_exits_cause_no_oom_lookup() -> None:
    for message in ({"event": "started"}, {"event": "ended", "signal": 15}, {"event": "ended", "code": 1}):
        assert with_oom(message) is message
