"""The table of the ports that belong to a cluster, including those that open later or only in some clusters.

Nodes get it through their configuration and keep Services and pods from these ports.
docs/reference/ports-and-security.md is checked against it.
"""

from dataclasses import dataclass
from typing import Final, Literal

from sextant._cluster.settings import DEFAULT_PORT, ETCD_CLIENT_PORT, ETCD_PEER_PORT

CONSOLE_PORT: Final = 7470
ETCD_METRICS_PORT: Final = 2381
ALERTMANAGER_PORT, ALERTMANAGER_GOSSIP_PORT = 9093, 9094
INGRESS_HTTP_PORT, INGRESS_HTTPS_PORT = 8880, 8843
INGRESS_NAMESPACE, INGRESS_GATEWAY = "istio-system", "istio-ingressgateway"


@dataclass(frozen=True, slots=True)
class Listener:
    """The default ports of one system for one purpose."""

    system: str
    ports: tuple[int, ...]
    purpose: str
    opens: Literal["at start", "on demand"] = "at start"
    is_on_bridge_only: bool = False
    """Whether the ports are the cluster's only on the bridge address, and not on every address of the machine."""
    protocols: tuple[str, ...] = ("TCP",)
    holder: str = ""
    """``NAMESPACE/NAME`` of the Service that listens."""
    serves: Literal["allowed users", "credentials", "everybody"] = "allowed users"
    """Whom the ports answer, of the machine's users: the owner and those it allows, whoever logs in, or all."""


LISTENERS: Final = (
    Listener("control-plane", (DEFAULT_PORT,), "the Kubernetes API", serves="credentials"),
    Listener("control-plane", (10257, 10259), "the controllers and the scheduler", "on demand", serves="credentials"),
    Listener("node", (10250,), "the kubelet API", serves="credentials"),
    # Pods in the host's network resolve names here, under any user id.
    Listener(
        "node-listeners",
        (53,),
        "cluster DNS",
        "on demand",
        is_on_bridge_only=True,
        protocols=("TCP", "UDP"),
        serves="everybody",
    ),
    Listener("node", (8472,), "the tunnel between machines", "on demand", protocols=("UDP",), serves="everybody"),
    Listener("api-balancer", (DEFAULT_PORT + 1,), "the API balancer", serves="credentials"),
    Listener("etcd", (ETCD_CLIENT_PORT, ETCD_PEER_PORT), "etcd", serves="credentials"),
    Listener("etcd", (ETCD_METRICS_PORT,), "etcd"),
    Listener("mesh", (15010,), "the mesh", "on demand"),
    Listener("mesh", (15012,), "the mesh", serves="credentials"),
    Listener("mesh", (15014, 15017), "the mesh"),
    Listener(
        "mesh",
        (INGRESS_HTTP_PORT, INGRESS_HTTPS_PORT),
        "Ingresses",
        "on demand",
        holder=f"{INGRESS_NAMESPACE}/{INGRESS_GATEWAY}",
        serves="everybody",
    ),
    Listener("metrics", (9090,), "metrics"),
    Listener("alertmanager", (ALERTMANAGER_PORT,), "Alertmanager"),
    Listener("alertmanager", (ALERTMANAGER_GOSSIP_PORT,), "Alertmanager's peers", "on demand", serves="credentials"),
    Listener("telemetry", (4317, 4318, 8888, 16686), "telemetry"),
    Listener("console", (CONSOLE_PORT,), "the console", serves="credentials"),
    Listener("inference", (8008, 8033), "models"),
    Listener("pipelines", (8089,), "EventListeners", "on demand"),
    Listener("registry", (5000,), "the registry"),
)


def start_ports(system: str) -> tuple[int, ...]:
    """Return the default loopback ports that a system binds when it starts."""
    rows = (row for row in LISTENERS if row.system == system and row.opens == "at start")
    return tuple(port for row in rows for port in row.ports)
