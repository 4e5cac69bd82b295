"""Self-metrics of the notifier, under Prometheus' metric names."""

from sextant._shared.foundation.exposition import family
from sextant._shared.promlib.scrape.metrics import labelled
from sextant._systems.prometheus.notifier.manager import Notifier


def notification_lines(notifier: Notifier) -> list[str]:
    """Return the notifier's metrics in the text exposition format."""
    queues = [queue for group in notifier.sets for queue in group.queues.values()]
    sent = [labelled(queue.statistics.sent, alertmanager=queue.url) for queue in queues]
    failed = [labelled(queue.statistics.failed, alertmanager=queue.url) for queue in queues]
    dropped = [labelled(queue.statistics.dropped, alertmanager=queue.url) for queue in queues]
    waiting = [labelled(len(queue), alertmanager=queue.url) for queue in queues]
    return [
        *family("prometheus_notifications_sent_total", "counter", "Alerts sent.", *sent),
        *family("prometheus_notifications_errors_total", "counter", "Alerts that could not be sent.", *failed),
        *family("prometheus_notifications_dropped_total", "counter", "Alerts that were never delivered.", *dropped),
        *family("prometheus_notifications_queue_length", "gauge", "Alerts that wait.", *waiting),
        *family("prometheus_notifications_queue_capacity", "gauge", "Alerts that may wait.", notifier.capacity),
        *family("prometheus_notifications_alertmanagers_discovered", "gauge", "Alertmanagers.", len(notifier.active)),
    ]
