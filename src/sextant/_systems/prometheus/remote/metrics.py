"""Self-metrics of remote write, under Prometheus' metric names."""

from collections.abc import Sequence

from sextant._shared.foundation.exposition import family
from sextant._shared.promlib.scrape.metrics import labelled
from sextant._systems.prometheus.remote.queue_manager import QueueManager


def write_lines(writers: Sequence[QueueManager]) -> list[str]:
    """Return the metrics of all remote-write queues in the text exposition format."""
    newest = max((writer.latest for writer in writers), default=0) / 1000
    lines = [*family("prometheus_remote_storage_highest_timestamp_in_seconds", "gauge", _NEWEST, newest)]
    for name, is_counter, text in _FAMILIES:
        values = [
            labelled(_values(writer)[name], remote_name=writer.endpoint.name, url=str(writer.settings.url))
            for writer in writers
        ]
        lines += family(f"prometheus_remote_storage_{name}", "counter" if is_counter else "gauge", text, *values)
    durations = [line for writer in writers for line in writer.endpoint.durations.lines()]
    return [*lines, *dict.fromkeys(durations)]  # the writers share the HELP and TYPE lines


_NEWEST = "The newest time of samples offered to remote write."
_FAMILIES = (
    ("samples_total", True, "Samples sent."),
    ("samples_failed_total", True, "Samples that will never arrive."),
    ("samples_dropped_total", True, "Samples left out because of sample_age_limit."),
    ("samples_retried_total", True, "Samples that were sent again."),
    ("samples_pending", False, "Samples that wait."),
    ("bytes_total", True, "Bytes sent, after compression."),
    ("queue_highest_timestamp_seconds", False, "The newest time of samples to be sent."),
    ("queue_highest_sent_timestamp_seconds", False, "The newest time that has arrived."),
    ("shards", False, "Requests at a time."),
    ("shards_desired", False, "Requests at a time that would be of use."),
    ("shards_min", False, "The fewest requests at a time."),
    ("shards_max", False, "The most requests at a time."),
    ("shard_capacity", False, "Samples that may wait for each of them."),
)


def _values(writer: QueueManager) -> dict[str, float]:
    sent, queue = writer.endpoint.statistics, writer.settings.queue_config
    is_behind = writer.pending > writer.senders * queue.max_samples_per_send
    return {
        "samples_total": sent.sent,
        "samples_failed_total": sent.dropped - sent.too_old,
        "samples_dropped_total": sent.too_old,
        "samples_retried_total": sent.retried,
        "samples_pending": writer.pending,
        "bytes_total": sent.bytes,
        "queue_highest_timestamp_seconds": writer.latest / 1000,
        "queue_highest_sent_timestamp_seconds": sent.latest_sent / 1000,
        "shards": writer.senders,
        "shards_desired": writer.senders + is_behind,
        "shards_min": queue.min_shards,
        "shards_max": queue.max_shards,
        "shard_capacity": queue.capacity,
    }
