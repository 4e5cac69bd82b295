"""Reads an etcd member's write-ahead log, for the entries not yet applied to its database.

It returns exactly what etcd would apply on startup. A damaged log is rejected with its file and offset; only the last
record may be torn. Writing and repair are not supported. Upstream counterpart: etcd's ``server/storage/wal`` and the
startup of ``server/etcdserver``.
"""

from sextant._systems.etcd.etcd_wal.entries import RaftLog, read_raft_log

__all__ = ["RaftLog", "read_raft_log"]
