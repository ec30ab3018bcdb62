"""Builds the DescribeGroups entry of a group. Pure."""

from headworks.streams.broker.coordinator.group import ConsumerGroup
from headworks.streams.broker.coordinator.group_state import GroupState
from headworks.streams.protocol.groups import DescribeGroups


def describe_group(group: ConsumerGroup) -> DescribeGroups.Response.Group:
    """Subscriptions and assignments are included only while the group is stable."""
    stable = group.state is GroupState.STABLE
    return DescribeGroups.Response.Group(
        group=group.name,
        state=group.state.value,
        protocol_type=group.protocol_type or "",
        protocol=group.protocol or "" if stable else "",
        members=[
            DescribeGroups.Response.Group.Member(
                member=member.id,
                instance=member.instance,
                client=member.client,
                host=member.host,
                metadata=member.metadata(group.protocol) if stable else b"",
                assignment=member.assignment if stable else b"",
            )
            for member in group.members.values()
        ],
    )
