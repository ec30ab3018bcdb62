"""Creates the barrier and the barrier responder of a route."""

from headworks.stage.interface import Source
from headworks.stage.positions.claimed_target import ClaimedTarget
from headworks.stage.route import Route
from headworks.stage.windowing.barrier import Barrier
from headworks.stage.windowing.barrier_messages import Mailbox
from headworks.stage.windowing.barrier_responder import BarrierResponder
from headworks.stage.windowing.upstream import upstream_of


def barrier_of(route: Route, source: Source) -> Barrier:
    """A barrier for the source of a route."""
    if not route.source.in_kafka:
        return Barrier(source)
    return Barrier(source, upstream_of(route, route.client(route.source)))


def responder_of(route: Route, source: Source, target: ClaimedTarget) -> BarrierResponder | None:
    """None if no window can read the target, or if windows can observe the stage's offsets."""
    if not route.target.in_kafka or (route.source.is_platform_topic and route.target.is_platform_topic):
        return None

    def mailbox() -> Mailbox:
        return Mailbox(target.client, route.target.name, target.writer_name)

    return BarrierResponder(mailbox, barrier_of(route, source), target, route.chain.has)
