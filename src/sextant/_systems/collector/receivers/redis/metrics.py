"""The metrics of the ``redis`` receiver, and the fields of ``INFO`` that they come from."""

from typing import Final

from sextant._systems.collector.receivers.scraping.builder import MetricsRecorder
from sextant._systems.collector.receivers.scraping.catalog import catalog

CATALOG: Final = catalog(
    "github.com/open-telemetry/opentelemetry-collector-contrib/receiver/redisreceiver",
    """
    redis.clients.blocked | {client} | updown int | | Clients in a blocking call
    redis.clients.connected | {client} | updown int | | Connections of clients
    redis.clients.max_input_buffer | By | gauge int | | The largest input buffer of a client
    redis.clients.max_output_buffer | By | gauge int | | The largest output buffer of a client
    redis.commands | {ops}/s | gauge int | | Commands a second
    redis.commands.processed | {command} | counter int | | Commands processed
    redis.connections.received | {connection} | counter int | | Connections accepted
    redis.connections.rejected | {connection} | counter int | | Connections beyond maxclients
    redis.keys.evicted | {key} | counter int | | Keys evicted because of maxmemory
    redis.keys.expired | {event} | counter int | | Keys that expired
    redis.keyspace.hits | {hit} | counter int | | Lookups that found a key
    redis.keyspace.misses | {miss} | counter int | | Lookups that found none
    redis.latest_fork | us | gauge int | | Duration of the last fork
    -redis.maxmemory | By | gauge int | | The configured limit of memory
    redis.memory.fragmentation_ratio | 1 | gauge double | | Resident memory divided by allocated memory
    redis.memory.lua | By | gauge int | | Memory of the Lua engine
    redis.memory.peak | By | gauge int | | The most memory that was allocated
    redis.memory.rss | By | gauge int | | Resident memory
    redis.memory.used | By | gauge int | | Allocated memory
    redis.net.input | By | counter int | | Bytes read from the network
    redis.net.output | By | counter int | | Bytes written to the network
    redis.rdb.changes_since_last_save | {change} | updown int | | Changes since the last dump
    redis.replication.backlog_first_byte_offset | By | gauge int | | Where the backlog begins
    redis.replication.offset | By | gauge int | | The replication offset
    -redis.replication.replica_offset | By | gauge int | | A replica's offset
    redis.slaves.connected | {replica} | updown int | | Connected replicas
    redis.uptime | s | counter int | | Time since the server started
    -redis.cmd.calls | {call} | counter int | cmd | Calls of a command
    -redis.cmd.latency | s | gauge double | cmd percentile | Latency of a command
    -redis.cmd.usec | us | counter int | cmd | Time spent in a command
    redis.cpu.time | s | counter double | state | Processor time
    redis.db.avg_ttl | ms | gauge int | db | The mean time that keys have left
    redis.db.expires | {key} | gauge int | db | Keys that will expire
    redis.db.keys | {key} | gauge int | db | Keys
    -redis.role | {role} | updown int | role | Whether the server is a primary or a replica
    """,
    "redis.version -server.address -server.port",
)
_FIELDS: Final = {
    "blocked_clients": "redis.clients.blocked",
    "connected_clients": "redis.clients.connected",
    "client_recent_max_input_buffer": "redis.clients.max_input_buffer",
    "client_recent_max_output_buffer": "redis.clients.max_output_buffer",
    "instantaneous_ops_per_sec": "redis.commands",
    "total_commands_processed": "redis.commands.processed",
    "total_connections_received": "redis.connections.received",
    "rejected_connections": "redis.connections.rejected",
    "evicted_keys": "redis.keys.evicted",
    "expired_keys": "redis.keys.expired",
    "keyspace_hits": "redis.keyspace.hits",
    "keyspace_misses": "redis.keyspace.misses",
    "latest_fork_usec": "redis.latest_fork",
    "maxmemory": "redis.maxmemory",
    "mem_fragmentation_ratio": "redis.memory.fragmentation_ratio",
    "used_memory_lua": "redis.memory.lua",
    "used_memory_peak": "redis.memory.peak",
    "used_memory_rss": "redis.memory.rss",
    "used_memory": "redis.memory.used",
    "total_net_input_bytes": "redis.net.input",
    "total_net_output_bytes": "redis.net.output",
    "rdb_changes_since_last_save": "redis.rdb.changes_since_last_save",
    "repl_backlog_first_byte_offset": "redis.replication.backlog_first_byte_offset",
    "master_repl_offset": "redis.replication.offset",
    "slave_repl_offset": "redis.replication.replica_offset",
    "connected_slaves": "redis.slaves.connected",
    "uptime_in_seconds": "redis.uptime",
}


def record(metrics: MetricsRecorder, field: str, text: str) -> None:
    """Record the metrics of one field of ``INFO``, if it has any. Raises ``ValueError`` for a malformed number."""
    parts = dict(part.partition("=")[::2] for part in text.split(","))
    if field in _FIELDS:
        metrics.add(_FIELDS[field], _number(text))
    elif field.startswith("used_cpu_"):
        metrics.add("redis.cpu.time", _number(text), state=field.removeprefix("used_cpu_"))
    elif field == "role":
        metrics.add("redis.role", 1, role="primary" if text == "master" else "replica")
    elif field.startswith("db") and field[2:].isdigit():
        for name in parts.keys() & {"keys", "expires", "avg_ttl"}:
            metrics.add(f"redis.db.{name}", _number(parts[name]), db=field[2:])
    elif field.startswith("cmdstat_"):
        for name in parts.keys() & {"calls", "usec"}:
            metrics.add(f"redis.cmd.{name}", _number(parts[name]), cmd=field.removeprefix("cmdstat_"))
    elif (command := field.removeprefix("latency_percentiles_usec_")) != field:
        for name, value in parts.items():
            metrics.add("redis.cmd.latency", _number(value) / 1e6, cmd=command, percentile=name)


def _number(text: str) -> float:
    number = int(text) if text.isdigit() else float(text)
    if not abs(number) < 2**63:
        raise ValueError(f"{text!r} is out of range")
    return number
