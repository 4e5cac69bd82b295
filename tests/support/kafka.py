"""Kafka brokers on loopback: librdkafka's built-in one, and Apache Kafka from the peers' folder."""

import base64
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition

from sextant._tools.testkit.ports import free_port
from tests.support.certificates import Authority
from tests.support.peers import PEERS

KAFKA = PEERS / "kafka"
_PLAIN_LOGIN = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_shop="secret";'


@dataclass
class Broker:
    """A broker whose topics are created on first use, with four partitions. ``secure`` wants TLS and SASL."""

    address: str
    producer: Producer
    secure: str = ""
    ca_file: str = ""

    def write(self, topic: str, *values: bytes, partition: int = 0, **more) -> None:
        for value in values:
            self.producer.produce(topic, value, partition=partition, **more)
        assert self.producer.flush(60) == 0

    def read(self, topic: str, count: int) -> list:
        with Consumer({"bootstrap.servers": self.address, "group.id": "test", "enable.auto.commit": False}) as consumer:
            consumer.assign([TopicPartition(topic, number, 0) for number in range(4)])
            return consumer.consume(count, 60)


@contextmanager
def builtin_broker() -> Iterator[Broker]:
    with Producer({"test.mock.num.brokers": 1, "log_level": 3}) as producer:
        (one,) = producer.list_topics(timeout=60).brokers.values()
        yield Broker(f"{one.host}:{one.port}", producer)


@contextmanager
def apache_broker(directory: Path) -> Iterator[Broker]:
    plain, secure, controller = (f"127.0.0.1:{free_port()}" for _ in range(3))
    authority = Authority(directory)
    (directory / "both.pem").write_text((directory / "server.key").read_text() + (directory / "server.pem").read_text())
    properties = {
        "process.roles": "broker,controller",
        "node.id": 1,
        "controller.quorum.voters": f"1@{controller}",
        "controller.listener.names": "CONTROLLER",
        "listeners": f"PLAINTEXT://{plain},SASL_SSL://{secure},CONTROLLER://{controller}",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        "listener.name.sasl_ssl.plain.sasl.jaas.config": _PLAIN_LOGIN,
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": directory / "both.pem",
        "log.dirs": directory / "data",
        "log.cleaner.enable": "false",
        "num.partitions": 4,
        "offsets.topic.num.partitions": 1,
        "offsets.topic.replication.factor": 1,
        "group.initial.rebalance.delay.ms": 0,
        "group.min.session.timeout.ms": 1000,
    }
    users = []
    for bits in (256, 512):
        login = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
        properties[f"listener.name.sasl_ssl.scram-sha-{bits}.sasl.jaas.config"] = login
        users += ["--add-scram", f"SCRAM-SHA-{bits}=[name=shop,password=secret]"]
    file = directory / "server.properties"
    file.write_text("".join(f"{name}={value}\n" for name, value in properties.items()))
    java = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{KAFKA}/*"]
    cluster = "A" + base64.b32encode(os.urandom(15)).decode()[:20] + "A"
    with (directory / "broker.log").open("wb") as log:
        storage = ["kafka.tools.StorageTool", "format", "-t", cluster, "-c", file, *users]
        subprocess.run([*java, *storage], stdout=log, stderr=log, check=True)
        process = subprocess.Popen([*java, "kafka.Kafka", file], stdout=log, stderr=log)
    try:
        with Producer({"bootstrap.servers": plain, "log_level": 0}) as producer:
            producer.list_topics(timeout=180)
            yield Broker(plain, producer, secure, authority.ca_file)
    finally:
        process.kill()
        process.wait()
