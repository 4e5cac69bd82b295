"""Annotation-based discovery (hints). A pod's annotations can only configure collection from that pod."""

from collections.abc import Collection
from typing import Any, Final
from urllib.parse import urlsplit

from sextant._systems.collector.confmap.documents import as_map, read_document
from sextant._systems.collector.interfaces import Endpoint
from sextant._systems.collector.receivers.receiver_creator.config import Discovery
from sextant._systems.collector.receivers.receiver_creator.expansion import expanded

POD_LOGS: Final = "/var/log/pods"
_SIGNALS: Final = {"port": ("metrics", "port"), "pod.container": ("logs", "container_name")}
_RESERVED: Final = frozenset(("auth", "delete_after_read", "proxy_url", "tls", "use_service_account"))


def hinted(endpoint: Endpoint, discovery: Discovery, signals: Collection[str]) -> tuple[str, dict[str, Any]] | None:
    """Return the type and configuration of the receiver that an endpoint's annotations request, if any.

    Raises:
        ValueError, ConfmapError: the annotations cannot be used.

    """
    signal, scope = _SIGNALS.get(endpoint["type"], ("", ""))
    if not discovery.enabled or signal not in signals:
        return None
    pod, prefix = endpoint["pod"], f"io.opentelemetry.discovery.{signal}"
    annotations: dict[str, str] = discovery.default_annotations | pod["annotations"]

    def hint(name: str) -> str:
        return annotations.get(f"{prefix}.{endpoint[scope]}/{name}", annotations.get(f"{prefix}/{name}", ""))

    type_ = "file_log" if signal == "logs" else hint("scraper")
    if hint("enabled") != "true" or not type_ or _folded(type_) in map(_folded, discovery.ignore_receivers):
        return None
    given = expanded(as_map(read_document(hint("config"))), endpoint)
    if reserved := sorted(given.keys() & _RESERVED):
        raise ValueError(f"an annotation may not set {', '.join(reserved)}")
    if signal == "logs":
        folder = f"{POD_LOGS}/{pod['namespace']}_{pod['name']}_{pod['uid']}/{endpoint['container_name']}"
        usual = {"include_file_path": True, "include_file_name": False, "operators": [{"type": "container"}]}
        return type_, usual | given | {"include": [f"{folder}/*.log"]}
    target = str(given.setdefault("endpoint", endpoint["endpoint"]))
    if urlsplit(target if "://" in target else f"//{target}").netloc != endpoint["endpoint"]:
        raise ValueError(f"the endpoint {target} is not the pod's own, {endpoint['endpoint']}")
    return type_, given


def is_scraper(keys: Collection[str]) -> bool:
    """Whether a receiver with these configuration keys is a scraper that a pod's annotations may request.

    It must scrape an endpoint without using the collector's cluster credentials.
    """
    return "collection_interval" in keys and "endpoint" in keys and "auth_type" not in keys


def _folded(name: str) -> str:
    return name.partition("/")[0].strip().replace("_", "").lower()
