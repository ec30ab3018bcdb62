"""`hw topic migrate` waits for a busy server, but not for one that is offline."""

from headworks.operations.topics.migration import SILENCE_S_MAX, Presence


def test_a_server_is_offline_only_after_a_lasting_silence():
    presence = Presence()
    for now in (1000, 2000):
        presence.note({"a", "b"}, now - 500)
        presence.note({"a"}, now)
        presence.note({"a"}, now + SILENCE_S_MAX - 1)
        assert presence.online == {"a", "b"}
    presence.note({"a"}, 2000 + SILENCE_S_MAX)
    assert presence.online == {"a"}
