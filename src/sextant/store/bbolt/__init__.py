"""Reads and writes bbolt database files, etcd's backend format.

Written files pass bbolt's check and can be used by etcd. A damaged file always raises an error. Modifying files and
nested buckets are not supported. Upstream counterpart: go.etcd.io/bbolt.
"""

from sextant.store.bbolt.reading import Database, DatabaseError
from sextant.store.bbolt.writing import write_database

__all__ = ["Database", "DatabaseError", "write_database"]
