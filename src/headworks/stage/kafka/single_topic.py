"""The declaration of one topic. Each rule adds a topic, so a stage that fetched them all would cost more with each."""

from urllib.parse import urlencode

from headworks.unit.topics import DECLARED, Topics


class SingleTopic(Topics):
    """`Topics` that has no other declaration than that of this topic."""

    def __init__(self, topic: str) -> None:
        super().__init__()
        self._declarations_path = f"{DECLARED}?{urlencode({'topic': topic})}"
