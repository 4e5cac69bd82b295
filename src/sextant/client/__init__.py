"""The Kubernetes client, informers and the work queue. Upstream counterpart: client-go."""

from sextant._shared.kube.apimachinery.labels import parse_selector
from sextant._shared.kube.apimachinery.meta import key_of
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.factory import CacheSyncTimeoutError, InformerFactory
from sextant._shared.kube.client.cache.indexer import Indexer, split_key
from sextant._shared.kube.client.cache.informer import (
    DeletedFinalStateUnknown,
    EventHandler,
    Registration,
    SharedInformer,
    last_state,
)
from sextant._shared.kube.client.cache.lister import Lister
from sextant._shared.kube.client.connect import connect
from sextant._shared.kube.client.kubeconfig import KubeconfigError
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.client.watch import Watch, WatchEvent
from sextant._shared.kube.client.workqueue import RateLimiter, ShutDownError, WorkQueue
from sextant._shared.wire.http.messages import TransportError

__all__ = [
    "CacheSyncTimeoutError",
    "DeletedFinalStateUnknown",
    "EventHandler",
    "Indexer",
    "InformerFactory",
    "KubeconfigError",
    "Lister",
    "RateLimiter",
    "Registration",
    "RestClient",
    "Selection",
    "SharedInformer",
    "ShutDownError",
    "StatusError",
    "TransportError",
    "Watch",
    "WatchEvent",
    "WorkQueue",
    "connect",
    "key_of",
    "last_state",
    "parse_selector",
    "split_key",
]
