"""A rule combines the fields of separate messages across its own restart, but not across an outage of the source."""

from support.cli import site
from support.mosquitto import mosquitto
from support.waiting import wait_for

PLATFORM = """
topics: {{readings: {{}}}}
stages:
  rooms: {{from: '{broker}/rooms/#?qos=0', to: readings, device_interval: changes}}
alerts:
  rules:
    warm: {{topic: readings, when: "door = 'open' and celsius > 8"}}
"""


def test_a_rule_sees_the_valid_fields_of_separate_messages() -> None:
    with site() as here, mosquitto(here.root) as broker:

        def alarms() -> set[str]:
            return {item["key"] for item in here.hw("alert", "history", "--json").good().json["episodes"]}

        def wait_for_subscription(count: int) -> None:
            wait_for(lambda: here.hw("logs", "rooms").out.count("subscribed") >= count)

        here.up(PLATFORM.format(broker=broker.url))
        wait_for_subscription(1)
        broker.publish("rooms/b", [b'{"door": "closed", "celsius": 12}'])
        broker.publish("rooms/c", [b'{"door": "open"}'])
        broker.publish("rooms/a", [b'{"door": "open"}', b'{"celsius": 12}'])
        wait_for(lambda: alarms() == {"rooms/a"})

        here.hw("restart", "alert-warm").good()
        broker.publish("rooms/b", [b'{"door": "open"}'])
        wait_for(lambda: alarms() == {"rooms/a", "rooms/b"})

        here.hw("restart", "rooms").good()
        wait_for_subscription(2)
        wait_for(lambda: "unconfirmed" in here.hw("values", "devices").out)
        broker.publish("rooms/c", [b'{"celsius": 12}'])
        broker.publish("rooms/d", [b'{"door": "open"}', b'{"celsius": 12}'])
        wait_for(lambda: "rooms/d" in alarms())
        assert "rooms/c" not in alarms()
