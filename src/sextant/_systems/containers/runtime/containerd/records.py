"""The API's metadata: records by kind, namespace and key, held in memory and each stored in a file.

The format is described in docs/format/node.md.
"""

import hashlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cached_property
from pathlib import Path

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import fsync_dir, make_dir
from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.runtime.errors import AlreadyExistsError, FailedPreconditionError, NotFoundError
from sextant._systems.containers.runtime.system.records import RecordStore

_VERSION = "v1"
_TEMPORARY_LEASE = "buildkit/lease.temporary"


class Table:
    """The records of one kind. A change is durable when its method returns. Callers never modify a record in place.

    Two kinds need not outlast a power cut, and change dozens of times in each build. BuildKit deletes its temporary
    leases when it starts. And the names of the CRI's images are derived anew when the runtime starts.
    """

    def __init__(self, directory: Path, must_store: Callable[[str], bool], is_deriving: Callable[[], bool]) -> None:
        self.kind = directory.name
        self.on_release: Callable[[], None] = lambda: None
        """Called when a record is deleted, since what it referred to may now be garbage."""
        self._directory = directory
        self._must_store = must_store
        self._is_deriving = is_deriving
        self._records: dict[str, dict[str, JSONObject]] = {}
        self._batched: set[tuple[str, str]] = set()
        if presence.exists(directory):
            self._load()

    def _load(self) -> None:
        """Read the batches, and then the single records that override them."""
        files = [stored for _, stored in self._files.load()]
        for stored in sorted(files, key=lambda one: "batch" not in one):
            records = self._records.setdefault(stored["namespace"], {})
            if "batch" in stored:
                records.update(stored["batch"])
                self._batched.update((stored["namespace"], key) for key in stored["batch"])
            elif stored["value"] is None:
                records.pop(stored["key"], None)
            else:
                records[stored["key"]] = stored["value"]

    @cached_property
    def _files(self) -> RecordStore:
        make_dir(self._directory)
        return RecordStore(self._directory, is_durable=True)

    @cached_property
    def _unsynced_files(self) -> RecordStore:
        return RecordStore(self._files.directory, is_durable=False)

    def find(self, namespace: str, key: str) -> JSONObject | None:
        return self._records.get(namespace, {}).get(key)

    def get(self, namespace: str, key: str) -> JSONObject:
        record = self.find(namespace, key)
        if record is None:
            raise NotFoundError(f"{self.kind} {quote(key)}")
        return record

    def all(self, namespace: str) -> list[JSONObject]:
        """Return a namespace's records in the order of their keys."""
        records = self._records.get(namespace, {})
        return [records[key] for key in sorted(records)]

    def everything(self) -> Iterator[tuple[str, str, JSONObject]]:
        """Yield each namespace, key and record. The table may be changed meanwhile."""
        for namespace, records in list(self._records.items()):
            for key, record in list(records.items()):
                yield namespace, key, record

    def create(self, namespace: str, key: str, record: JSONObject) -> None:
        if self.find(namespace, key) is not None:
            raise AlreadyExistsError(f"{self.kind} {quote(key)}")
        self.put(namespace, key, record)

    def put(self, namespace: str, key: str, record: JSONObject) -> None:
        if self._must_store(namespace) or (namespace, key) in self._batched:
            self._store(namespace, key, record)
        self._records.setdefault(namespace, {})[key] = record

    def replace_in_memory(self, namespace: str, key: str, record: JSONObject) -> None:
        """Change a record in a way that is derived again when the runtime starts."""
        self._records[namespace][key] = record

    def store_all(self, namespace: str) -> None:
        """Store a namespace's records as one file, which takes one sync however many they are."""
        if records := self._records.get(namespace):
            self._files.put(f"batch-{namespace}", {"namespace": namespace, "batch": records})
            self._batched.update((namespace, key) for key in records)

    def _store(self, namespace: str, key: str, record: JSONObject | None) -> None:
        files = self._files if record is None or self._needs_sync(record) else self._unsynced_files
        files.put(_file_name(namespace, key), {"namespace": namespace, "key": key, "value": record})

    def delete(self, namespace: str, key: str) -> None:
        record = self.get(namespace, key)
        if (namespace, key) in self._batched:
            self._store(namespace, key, None)
        elif presence.exists(self._directory):
            self._files.delete(_file_name(namespace, key))
            if self._needs_sync(record):
                fsync_dir(self._directory)
        del self._records[namespace][key]
        self.on_release()

    def _needs_sync(self, record: JSONObject) -> bool:
        is_derived_name = self._is_deriving() and "criImage" in record
        return not (is_derived_name or _is_temporary(record))


class Records:
    """All tables. A namespace comes into being with its first record, and its own record has the namespace ""."""

    def __init__(self, directory: Path) -> None:
        if unknown := [path for path in presence.entries(directory, "v[0-9]*") if path.name != _VERSION]:
            raise FailedPreconditionError(f"{unknown[0]} is of a later format: this release reads {_VERSION}")
        self._directory = directory / _VERSION
        self.tables: dict[str, Table] = {}
        self._is_deriving = False

    def table(self, kind: str) -> Table:
        if kind not in self.tables:
            self.tables[kind] = Table(self._directory / kind, self._must_store, lambda: self._is_deriving)
        return self.tables[kind]

    @contextmanager
    def deriving(self) -> Iterator[None]:
        """Put records that can be made again at any time. They stay in memory until a client writes in their namespace.

        So a runtime whose API is only read stores nothing, and need not load it at its next start.
        """
        self._is_deriving = True
        try:
            yield
        finally:
            self._is_deriving = False

    def _must_store(self, namespace: str) -> bool:
        if self._is_deriving:
            return self.table("namespace").find("", namespace) is not None
        self.ensure_namespace(namespace)
        return True

    def ensure_namespace(self, name: str) -> None:
        namespaces = self.table("namespace")
        if name and namespaces.find("", name) is None:
            for table in self.tables.values():
                table.store_all(name)
            namespaces.put("", name, {"name": name, "labels": {}})


def _is_temporary(record: JSONObject) -> bool:
    return "resources" in record and _TEMPORARY_LEASE in (record.get("labels") or ())


def _file_name(namespace: str, key: str) -> str:
    return hashlib.sha256(f"{namespace}/{key}".encode()).hexdigest()
