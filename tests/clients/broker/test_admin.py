"""Administration with three clients, on our broker and on Apache Kafka: topics, settings, records, groups."""

import asyncio
from typing import Any
from uuid import uuid4

import pytest

from headworks.streams.log.record_batch import unpack
from support.broker_clients import client, take_until
from support.broker_server import Wire
from support.broker_talk import batch, create, fetch_by_id, produce, topic_id
from support.waiting import TIMEOUT_S, wait_for, wait_for_async


def _fill(address: str, topic: str, group: str) -> None:
    """Write three records, all consumed by the group."""
    with client("confluent-kafka", address) as user:
        user.send(topic, [(None, b"%d" % number) for number in range(3)], partition=0)
        member = user.join(group, topic)
        take_until(member, lambda records: len(records) >= 3)
        member.commit()
        member.close()


def test_administration_with_confluent_kafka(address: str, name: str) -> None:
    from confluent_kafka import ConsumerGroupTopicPartitions, TopicCollection, TopicPartition
    from confluent_kafka.admin import (
        AdminClient,
        AlterConfigOpType,
        ConfigEntry,
        ConfigResource,
        NewPartitions,
        NewTopic,
        OffsetSpec,
    )

    admin = AdminClient({"bootstrap.servers": address})

    def done(futures: dict[Any, Any]) -> Any:
        (future,) = futures.values()
        return future.result(TIMEOUT_S)

    settings = {"retention.ms": "7000000", "compression.type": "lz4", "flush.ms": "5000"}
    done(admin.create_topics([NewTopic(name, 1, 1, config=settings)]))
    done(admin.create_partitions([NewPartitions(name, 2)]))
    wait_for(lambda: len(admin.list_topics(name).topics[name].partitions) == 2, "two partitions")
    change = ConfigEntry("cleanup.policy", "compact", incremental_operation=AlterConfigOpType.APPEND)
    done(admin.incremental_alter_configs([ConfigResource("topic", name, incremental_configs=[change])]))

    def described() -> bool:
        configs = done(admin.describe_configs([ConfigResource("topic", name)]))
        result = {item: configs[item].value for item in settings}
        return result == settings and set(configs["cleanup.policy"].value.split(",")) == {"delete", "compact"}

    wait_for(described, "the new settings")
    back = ConfigEntry("cleanup.policy", None, incremental_operation=AlterConfigOpType.DELETE)
    done(admin.incremental_alter_configs([ConfigResource("topic", name, incremental_configs=[back])]))

    group, topic_partition = f"g-{name}", TopicPartition(name, 0)
    _fill(address, name, group)
    allowed = {"include_authorized_operations": True}  # without ACLs: everything
    assert len(admin.describe_cluster(**allowed).result(TIMEOUT_S).authorized_operations) == 7
    assert len(done(admin.describe_topics(TopicCollection([name]), **allowed)).authorized_operations) == 8
    assert len(done(admin.describe_consumer_groups([group], **allowed)).authorized_operations) == 5
    assert group in {item.group_id for item in admin.list_consumer_groups().result(TIMEOUT_S).valid}
    assert done(admin.describe_consumer_groups([group])).state.name == "EMPTY"
    done(admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(group, [TopicPartition(name, 0, 1)])]))
    result = done(admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)]))
    assert [(item.partition, item.offset) for item in result.topic_partitions] == [(0, 1)]
    done(admin.delete_consumer_groups([group]))

    assert done(admin.delete_records([TopicPartition(name, 0, 2)])).low_watermark == 2
    assert done(admin.list_offsets({topic_partition: OffsetSpec.earliest()})).offset == 2
    assert done(admin.list_offsets({topic_partition: OffsetSpec.latest()})).offset == 3
    done(admin.delete_topics([name]))
    wait_for(lambda: name not in admin.list_topics().topics, "the end of the topic")


def test_administration_with_kafka_python(address: str, name: str) -> None:
    from kafka.admin import ConfigResource, KafkaAdminClient, NewTopic

    admin = KafkaAdminClient(bootstrap_servers=address)
    admin.create_topics([NewTopic(name, 1, 1, topic_configs={"retention.ms": "7000000"})])
    wait_for(lambda: name in admin.list_topics(), "the topic")
    configs = str(admin.describe_configs([ConfigResource("topic", name)]))
    assert "7000000" in configs
    group = f"g-{name}"
    _fill(address, name, group)
    assert group in str(admin.list_groups())
    assert group in str(admin.describe_groups([group]))
    admin.delete_groups([group])
    assert group not in str(admin.list_groups())
    admin.delete_topics([name])
    wait_for(lambda: name not in admin.list_topics(), "the end of the topic")
    admin.close()


def test_administration_with_aiokafka(address: str, name: str) -> None:
    from aiokafka.admin import AIOKafkaAdminClient, NewPartitions, NewTopic

    async def work() -> None:
        admin = AIOKafkaAdminClient(bootstrap_servers=address)
        await admin.start()
        try:
            await admin.create_topics([NewTopic(name, 1, 1)])
            await admin.create_partitions({name: NewPartitions(3)})

            async def grown() -> bool:
                (topic,) = await admin.describe_topics([name])
                return len(topic["partitions"]) == 3

            await wait_for_async(grown)
            assert (await admin.describe_cluster())["brokers"]
            await admin.delete_topics([name])

            async def gone() -> bool:
                return name not in await admin.list_topics()

            await wait_for_async(gone)
        finally:
            await admin.close()

    asyncio.run(work())


def test_cluster_inspection_requests_are_supported(address: str, name: str) -> None:
    """Covers producers, transactions, and the lists that are empty on a single node without ACLs."""
    from kafka import KafkaProducer, TopicPartition
    from kafka.admin import ACLFilter, ACLOperation, ACLPermissionType, KafkaAdminClient, ResourcePattern, ResourceType
    from kafka.errors import SecurityDisabledError

    admin, id, topic_partition = KafkaAdminClient(bootstrap_servers=address), f"t-{name}", TopicPartition(name, 0)
    with client("confluent-kafka", address) as user:
        user.send(name, [(None, b"first")], partition=0)
    producer = KafkaProducer(bootstrap_servers=address, transactional_id=id)
    producer.init_transactions()
    producer.begin_transaction()
    producer.send(name, b"open", partition=0).get(TIMEOUT_S)
    described = admin.describe_transactions([id])[id]
    assert described.state == "Ongoing" and topic_partition in described.topic_partitions
    assert id in str(admin.list_transactions(state_filters=["Ongoing"]))
    assert id not in str(admin.list_transactions(state_filters=["CompleteCommit"]))
    producers = {
        active.producer_id: active
        for active in admin.describe_producers([topic_partition])[topic_partition].active_producers
    }
    own = producers[described.producer_id]
    assert (own.last_sequence, own.current_transaction_start_offset) == (0, 1)
    producer.commit_transaction()
    wait_for(lambda: admin.describe_transactions([id])[id].state == "CompleteCommit", "the end of the transaction")
    producer.close()

    assert admin.list_partition_reassignments() == {}
    assert "84" in str(admin.elect_leaders(0, {name: [0]}, raise_errors=False))
    of_topic = ResourcePattern(ResourceType.TOPIC, name)
    with pytest.raises(SecurityDisabledError):
        admin.describe_acls(ACLFilter(None, "*", ACLOperation.ANY, ACLPermissionType.ANY, of_topic))
    admin.close()
    with Wire(address) as wire:
        assert wire.ask("DescribeUserScramCredentials", 0, users=None).results == []
        (unknown,) = wire.ask("DescribeUserScramCredentials", 0, users=[{"name": "nobody"}]).results
        assert (unknown.user, unknown.error_code) == ("nobody", 91)


@pytest.mark.parametrize("version", [13, 15, 17])
def test_records_are_read_by_the_id_of_their_topic(address: str, name: str, version: int) -> None:
    """A deleted id has its own error code, because the name may now belong to another topic."""
    with Wire(address) as wire:
        create(wire, name)
        wait_for(lambda: produce(wire, name, batch(b"a")).error_code == 0, "the topic's leader")
        known = topic_id(wire, name)
        response = fetch_by_id(wire, known, 0, version=version, wait_ms=1000)
        assert [record.value for record in unpack(bytes(response.records))] == [b"a"]
        assert fetch_by_id(wire, uuid4(), 0, version=version).error_code == 100
        wire.ask("DeleteTopics", 5, topic_names=[name], timeout_ms=60_000)
        wait_for(lambda: fetch_by_id(wire, known, 0, version=version).error_code == 100, "the end of the topic")
