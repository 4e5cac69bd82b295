"""Kubernetes API access for telemetry components, which import the client only through this module."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final, Literal

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.path_access import KubeconfigPath
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.factory import CacheSyncTimeoutError, InformerFactory
from sextant._shared.kube.client.cache.informer import Deleted, EventHandler, Registration, last_state
from sextant._shared.kube.client.discovery import APIResource, Discovery
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import ClientConfig, KubeconfigError, in_cluster, load
from sextant._shared.kube.client.leaderelection import LeaderElector, LeadershipLostError, LeaseSettings
from sextant._shared.kube.client.resources import (
    CRONJOBS,
    DAEMONSETS,
    DEPLOYMENTS,
    ENDPOINTSLICES,
    HORIZONTALPODAUTOSCALERS,
    JOBS,
    NAMESPACES,
    NODES,
    PERSISTENTVOLUMECLAIMS,
    PERSISTENTVOLUMES,
    PODS,
    REPLICASETS,
    SERVICES,
    STATEFULSETS,
    ResourceType,
)
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._systems.collector.component import Config

__all__ = [
    "CRONJOBS",
    "DAEMONSETS",
    "DEPLOYMENTS",
    "ENDPOINTSLICES",
    "HORIZONTALPODAUTOSCALERS",
    "JOBS",
    "NAMESPACES",
    "NODES",
    "PERSISTENTVOLUMECLAIMS",
    "PERSISTENTVOLUMES",
    "PODS",
    "REPLICASETS",
    "SERVICES",
    "STATEFULSETS",
    "APIResource",
    "CacheSyncTimeoutError",
    "ClusterAccess",
    "Deleted",
    "Discovery",
    "EventHandler",
    "InformerFactory",
    "KubeconfigError",
    "LeaderElector",
    "LeadershipLostError",
    "LeaseSettings",
    "Quantity",
    "Registration",
    "ResourceType",
    "RestClient",
    "Selection",
    "StatusError",
    "last_state",
]

_AGENT: Final = "sextant-otelcol"


class ClusterAccess(Config, frozen=True):
    """Settings for connecting to the Kubernetes API server.

    With the ``auth_type`` ``serviceAccount``, the pod's credentials are used. With ``kubeConfig``, the kubeconfig is
    ``kube_config_path``, else ``$KUBECONFIG``, else the one in the home directory.
    """

    auth_type: Literal["none", "serviceAccount", "kubeConfig", "tls"] = "serviceAccount"
    context: str = ""
    kube_config_path: KubeconfigPath[str] = ""

    def client(self, clock: Clock, environ: Mapping[str, str] | None = None) -> RestClient:
        """Return an API client, which connects on its first request.

        Raises:
            KubeconfigError: the process is not in a pod, or the context does not exist.

        """
        return connect(self.access(environ), user_agent=_AGENT, clock=clock, multiplexes=True)

    def access(self, environ: Mapping[str, str] | None = None) -> ClientConfig:
        """Return the API server's address and the credentials, according to ``auth_type``.

        Raises:
            KubeconfigError: the process is not in a pod, or the kubeconfig context does not exist.

        """
        if self.auth_type == "kubeConfig":
            paths = [Path(self.kube_config_path).expanduser()] if self.kube_config_path else None
            return load(paths).client_config(self.context)
        if self.auth_type == "serviceAccount":
            return in_cluster(environ)
        values = os.environ if environ is None else environ
        host, port = values.get("KUBERNETES_SERVICE_HOST"), values.get("KUBERNETES_SERVICE_PORT")
        if not host or not port:
            raise KubeconfigError(
                "unable to load k8s config, KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT must be defined"
            )
        return ClientConfig(server=f"https://{host}:{port}", insecure=True)
