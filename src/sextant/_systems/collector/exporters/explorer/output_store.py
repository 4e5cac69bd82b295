"""The SQLite database of pods' output; the format is described in ``docs/format/telemetry.md``."""

import logging
import shutil
from collections.abc import Iterable
from pathlib import Path
from sqlite3 import Connection
from typing import Any, Final

import orjson

from sextant._shared.foundation.files.sqlite import used_bytes
from sextant._systems.collector.exporters.explorer.line_fields import fields_of
from sextant._systems.collector.exporters.explorer.rows import body_text, resource_of
from sextant._systems.collector.exporters.explorer.store import Database

VERSION: Final = 1
_LINE_OVERHEAD: Final = 80
"""The bytes of a row's other columns and index entries."""
_LINE_SIZE: Final = f"length(body) + coalesce(length(attributes), 0) + {_LINE_OVERHEAD}"
_LEAST_EVICTION: Final = 16 << 10
_LEAST_BYTES: Final = 1 << 20
_DISK_RESERVE: Final = 256 << 20
"""With less free space the database stops growing, so that it is not what fills the disk."""
_SCHEMA: Final = f"""
PRAGMA auto_vacuum = FULL;
BEGIN;
CREATE TABLE streams (
    id INTEGER PRIMARY KEY AUTOINCREMENT, namespace TEXT, pod TEXT, uid TEXT, container TEXT, restart INTEGER,
    service TEXT, resource TEXT, size INTEGER, UNIQUE (namespace, uid, container, restart)
);
CREATE TABLE lines (
    id INTEGER PRIMARY KEY, stream INTEGER, time INTEGER, severity INTEGER, trace_id TEXT, span_id TEXT,
    status REAL, duration REAL, attributes TEXT, body TEXT
);
CREATE INDEX lines_by_time ON lines (time, stream, severity, status, duration);
CREATE INDEX lines_by_stream ON lines (stream, time);
CREATE INDEX lines_by_trace ON lines (trace_id) WHERE trace_id IS NOT NULL;
PRAGMA user_version = {VERSION};
COMMIT;
"""
_VIEWS: Final = """
CREATE TEMP VIEW streams AS SELECT own.* FROM main.streams AS own JOIN visible USING (namespace)
    WHERE EXISTS (SELECT 1 FROM main.lines WHERE stream = own.id AND time >= created);
CREATE TEMP VIEW lines AS SELECT * FROM main.lines
    WHERE +stream IN (SELECT id FROM temp.streams) AND (
        +time >= (SELECT max(created) FROM visible) -- spares most lines the next lookup
        OR +time >= (SELECT created FROM main.streams AS own JOIN visible USING (namespace) WHERE own.id = stream)
    );
"""


class OutputStore(Database):
    """Keeps the recent output of containers. A stream is the output of one run of a container."""

    def __init__(self, directory: Path, logger: logging.Logger) -> None:
        super().__init__(directory / "pod-output.db", _SCHEMA, VERSION, _VIEWS, logger)
        self._low_disk_limit: int | None = None
        """The size when the disk ran low. The current size would be a limit that falls with each eviction."""

    def add(self, resource_logs: Iterable[Any], received: int, max_bytes: int) -> None:
        """Store the records of OTLP ``ResourceLogs``, and evict what exceeds ``max_bytes``."""

        def insert(connection: Connection) -> None:
            if shutil.disk_usage(self.path.parent).free >= _DISK_RESERVE:
                self._low_disk_limit = None
            elif self._low_disk_limit is None:
                self._low_disk_limit = max(used_bytes(connection), _LEAST_BYTES)
            for group in resource_logs:
                _insert(connection, group, received)
            _evict(connection, min(max_bytes, self._low_disk_limit or max_bytes))

        self.transact(insert)

    def expire(self, before: int, max_bytes: int) -> None:
        """Delete the lines written before ``before``, also in a damaged file, and those beyond ``max_bytes``."""

        def delete(connection: Connection) -> None:
            query = f"SELECT sum({_LINE_SIZE}), stream FROM lines WHERE time < ? GROUP BY +stream"
            sizes = connection.execute(query, (before,)).fetchall()
            connection.execute("DELETE FROM lines WHERE time < ?", (before,))
            for size, stream in sizes:
                _shrink(connection, stream, size)
            _evict(connection, max_bytes)
            if (damaged := self.path.with_suffix(".damaged")).exists() and damaged.stat().st_mtime_ns < before:
                damaged.unlink()

        if self.path.exists():
            self.transact(delete)


def _insert(connection: Connection, group: Any, received: int) -> None:
    service, resource = resource_of(group)
    namespace, pod, uid, container, restart = (
        resource.get(f"k8s.{name}", "")
        for name in ("namespace.name", "pod.name", "pod.uid", "container.name", "container.restart_count")
    )
    key, is_stream = (namespace, uid, container, restart), "namespace = ? AND uid = ? AND container = ? AND restart = ?"
    known = connection.execute(f"SELECT id FROM streams WHERE {is_stream}", key).fetchone()
    insertion = "INSERT INTO streams (namespace, uid, container, restart, pod, size) VALUES (?, ?, ?, ?, ?, 0)"
    stream = known[0] if known else connection.execute(insertion, (*key, pod)).lastrowid
    rows, size = [], 0
    for scope in group.scope_logs:
        for record in scope.log_records:
            body = (record.body.string_value or body_text(record)).replace("\0", "\ufffd")
            fields, status, duration = fields_of(body)
            time = min(record.time_unix_nano or received, received)  # or a wrong clock would defeat the retention
            trace_id, span_id = record.trace_id.hex() or None, record.span_id.hex() or None
            rows.append((stream, time, record.severity_number, trace_id, span_id, status, duration, fields, body))
            size += len(body) + len(fields or "") + _LINE_OVERHEAD
    connection.executemany("INSERT INTO lines VALUES (NULL, ?, ?, ?, ?, ?, ?, ?, ?, ?)", rows)
    connection.execute(
        "UPDATE streams SET service = ?, resource = ?, size = size + ? WHERE id = ?",
        (service, orjson.dumps(resource).decode(), size, stream),
    )


def _evict(connection: Connection, max_bytes: int) -> None:
    """Enforce the size limit by deleting the oldest lines of the largest container of the largest service.

    A service thus loses nothing while another one has more stored.
    """
    step = max(max_bytes // 200, _LEAST_EVICTION)
    while used_bytes(connection) > max_bytes:
        service = connection.execute(
            "SELECT namespace, service FROM streams GROUP BY 1, 2 ORDER BY sum(size) DESC LIMIT 1"
        ).fetchone()
        if service is None:
            return
        stream, container_size = connection.execute(
            """SELECT min(id), sum(size) FROM streams WHERE namespace = ? AND service = ?
               GROUP BY uid, container ORDER BY 2 DESC LIMIT 1""",
            tuple(service),
        ).fetchone()
        wanted, size, ids = min(step, max(container_size // 10, _LEAST_EVICTION)), 0, []
        oldest = connection.execute(f"SELECT id, {_LINE_SIZE} FROM lines WHERE stream = ? ORDER BY time", (stream,))
        for id_, line_size in oldest:
            ids.append(id_)
            size += line_size
            if size >= wanted:
                break
        oldest.close()
        connection.execute(
            "DELETE FROM lines WHERE id IN (SELECT value FROM json_each(?))", (orjson.dumps(ids).decode(),)
        )
        _shrink(connection, stream, size)


def _shrink(connection: Connection, stream: int, size: int) -> None:
    connection.execute("UPDATE streams SET size = size - ? WHERE id = ?", (size, stream))
    is_empty = "NOT EXISTS (SELECT 1 FROM lines WHERE stream = streams.id)"
    connection.execute(f"DELETE FROM streams WHERE id = ? AND {is_empty}", (stream,))
