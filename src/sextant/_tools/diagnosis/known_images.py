"""The facts about well-known servers' images, for ``why``, ``plan`` and ``dev``."""

import re
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class KnownImage:
    """What is known about the image of one server.

    ``names`` is a pattern for its images, ``clients`` one for its libraries' names in errors.
    """

    names: str = ""
    port: int | None = None
    clients: str = ""
    format_digits: int = 0
    """How many numbers of its version tell the format of its data."""
    data_folder: str = ""
    prefix: str = ""
    """A pattern for the start of the variables that set up an empty database."""
    superuser: str = ""
    refusals: str = ""
    """A pattern for its answers to a wrong login, database or table."""
    peer_ports: tuple[int, ...] = ()
    """What it opens for its own kind, long before the clients' port."""


_MYSQL_FAMILY = ("/var/lib/mysql", "MYSQL|MARIADB", "root", "Access denied|Unknown database|doesn't exist|P1000")
POSTGRES = KnownImage(
    "postgres(ql)?(-repmgr)?|postgis|pgvector|timescale(db)?",
    5432,
    "psycopg|postgres|asyncpg|npgsql|PG::",
    format_digits=1,
    data_folder="/var/lib/postgresql",
    prefix="POSTGRES",
    superuser="postgres",
    refusals="password auth|no password supplied|does not exist|P1000",
)
KNOWN_IMAGES = (
    POSTGRES,
    KnownImage("mysql(-server)?", 3306, "mysql", 2, *_MYSQL_FAMILY),
    KnownImage("mariadb(-galera)?", 3306, "mariadb", 1, *_MYSQL_FAMILY),
    KnownImage(
        "mongo(db)?(-sharded)?",
        27017,
        "mongo",
        format_digits=2,
        data_folder="/data/db",
        prefix="MONGO_INITDB(_ROOT)?",
        refusals="(?<!password )Authentication failed",
    ),
    KnownImage("redis|valkey", 6379, r"\b(io)?redis\b|jedis"),
    KnownImage("memcached", 11211, "memcache"),
    KnownImage("rabbitmq", 5672, r"amqp|\bpika\b|rabbitmq", format_digits=1, peer_ports=(4369, 25672)),
    KnownImage("kafka", 9092, "kafka", format_digits=1, peer_ports=(9093,)),
    KnownImage("(elastic|open)search", 9200, "(elastic|open)search", format_digits=1, peer_ports=(9300,)),
    KnownImage("cassandra", 9042, format_digits=1, peer_ports=(7000,)),
    KnownImage("neo4j|influxdb", format_digits=1),
    KnownImage("nginx|httpd|caddy", 80),
    KnownImage("nginx-unprivileged|tomcat", 8080),
)
PEER_PORTS = frozenset(port for image in KNOWN_IMAGES for port in image.peer_ports)
BASE_IMAGES = ("alpine", "busybox", "debian", "ubuntu", "fedora", "centos", "python", "node", "ruby", "golang", "php")
"""Distributions and languages, whose own command is a prompt."""


def known_image(name: str) -> KnownImage:
    """Look up an image's name without registry, path and tag. All facts of an unknown image are empty."""
    return next((image for image in KNOWN_IMAGES if re.fullmatch(image.names, name)), KnownImage())


def usual_ports(text: str) -> list[int]:
    """Return the ports of the databases and brokers that an error or an image's name mentions."""
    named = (one for one in KNOWN_IMAGES if one.clients and re.search(f"(?i){one.clients}|^({one.names})$", text))
    return list(dict.fromkeys(image.port for image in named if image.port))
