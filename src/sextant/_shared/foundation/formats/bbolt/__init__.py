"""Reads and writes bbolt database files, the format of etcd's backend and of the Collector's ``file_storage``.

Written files pass bbolt's check and can be used by etcd. A damaged file always raises an error. Modifying files and
nested buckets are not supported. Upstream counterpart: go.etcd.io/bbolt.
"""

from sextant._shared.foundation.formats.bbolt.reading import Database, DatabaseError
from sextant._shared.foundation.formats.bbolt.writing import write_database

__all__ = ["Database", "DatabaseError", "write_database"]
