"""The store's ``/metrics``, with etcd's names, so that its dashboards and alerts work unchanged.

The names follow etcd's metrics list and its monitoring mixin. The log is both write-ahead log and backend, so both sync
histograms report the log's syncs.
"""

from pathlib import Path

from sextant._shared.foundation.exposition import family, process_lines
from sextant._shared.foundation.platform.limits import open_files
from sextant._systems.etcd.embedded import VERSION
from sextant._systems.etcd.etcd_api.context import ApiContext


async def metrics(api: ApiContext) -> str:
    """Return the metrics in the Prometheus text format."""
    lines = [*_member(api), *await _database(api), *_writes(api), *_operations(api), *process_lines(), *_files()]
    lines += [line for exposition in api.exposition for line in exposition()]
    return "\n".join(lines) + "\n"


def _member(api: ApiContext) -> list[str]:
    version = VERSION.rpartition(".")[0]
    return [
        *family("etcd_server_has_leader", "gauge", "Whether there is a leader: the one member is it.", 1),
        *family("etcd_server_is_leader", "gauge", "Whether this member is the leader.", 1),
        *family("etcd_server_leader_changes_seen_total", "counter", "Leaders seen since the start.", 1),
        *family("etcd_server_id", "gauge", "This member's ID.", f'{{server_id="{api.headers.member_id:x}"}} 1'),
        *family("etcd_server_version", "gauge", "The version it behaves like.", f'{{server_version="{VERSION}"}} 1'),
        *family("etcd_cluster_version", "gauge", "The same, shorter.", f'{{cluster_version="{version}"}} 1'),
    ]


async def _database(api: ApiContext) -> list[str]:
    status, hub = await api.engine.status(), api.engine.hub
    keys, watches, behind = len(hub.state.current), len(hub), hub.behind
    return [
        *family("sextant_store_log_size_bytes", "gauge", "What the files take.", status.size_bytes),
        # etcd's alerts compare this one with the quota
        *family("etcd_mvcc_db_total_size_in_bytes", "gauge", "What the quota applies to.", status.size_in_use_bytes),
        *family("etcd_mvcc_db_total_size_in_use_in_bytes", "gauge", "Keys and history.", status.size_in_use_bytes),
        *family("etcd_server_quota_backend_bytes", "gauge", "The most that may be needed.", status.quota_bytes),
        *family("etcd_debugging_mvcc_current_revision", "gauge", "The newest revision.", status.revision),
        *family("etcd_debugging_mvcc_compact_revision", "gauge", "The compacted revision.", status.compact_revision),
        *family("etcd_debugging_mvcc_keys_total", "gauge", "Keys that exist.", keys),
        *family("etcd_debugging_mvcc_watcher_total", "gauge", "Open watches.", watches),
        *family("etcd_debugging_mvcc_slow_watcher_total", "gauge", "Watches that are being caught up.", behind),
    ]


def _operations(api: ApiContext) -> list[str]:
    stats = api.engine.measures
    return [
        *family("etcd_mvcc_put_total", "counter", "Puts asked for.", stats.puts),
        *family("etcd_mvcc_range_total", "counter", "Ranges asked for.", stats.ranges),
        *family("etcd_mvcc_delete_total", "counter", "Deletions asked for.", stats.deletes),
        *family("etcd_mvcc_txn_total", "counter", "Transactions of several operations.", stats.transactions),
        *family("etcd_server_slow_apply_total", "counter", "Batches that took more than 100 ms.", stats.slow),
    ]


def _files() -> list[str]:
    descriptors = Path("/proc/self/fd")
    if not descriptors.exists():  # etcd too reports these only on Linux
        return []
    used, limit = len(list(descriptors.iterdir())), open_files()
    return [
        *family("os_fd_used", "gauge", "Open file descriptors.", used),
        *family("os_fd_limit", "gauge", "The most file descriptors that may be open.", limit),
    ]


def _writes(api: ApiContext) -> list[str]:
    stats, queued = api.engine.measures, api.engine.queued_writes
    seconds = stats.commit_seconds
    return [
        *family("etcd_server_proposals_committed_total", "gauge", "Writes made durable.", stats.committed),
        *family("etcd_server_proposals_applied_total", "gauge", "Writes made visible.", stats.committed),
        *family("etcd_server_proposals_pending", "gauge", "Writes that wait for the disk.", queued),
        *family("etcd_server_proposals_failed_total", "counter", "Writes the disk did not take.", stats.failed),
        *seconds.lines("etcd_disk_wal_fsync_duration_seconds", "How long a batch took to become durable."),
        *seconds.lines("etcd_disk_backend_commit_duration_seconds", "The same: the log is the database."),
    ]
