"""The plug-ins of containerd that are served here as parts of others."""

CRI = "io.containerd.grpc.v1.cri"
CRI_PARTS = ("io.containerd.cri.v1.runtime", "io.containerd.cri.v1.images")

_LOCAL_SERVICES = (
    "containers",
    "content",
    "diff",
    "images",
    "introspection",
    "leases",
    "namespaces",
    "snapshots",
    "tasks",
)
_GRPC_SERVICES = (*_LOCAL_SERVICES, "events", "healthcheck", "streaming", "transfer", "version")
API_PARTS = (
    *(f"io.containerd.grpc.v1.{name}" for name in _GRPC_SERVICES),
    *(f"io.containerd.service.v1.{name}-service" for name in _LOCAL_SERVICES),
    "io.containerd.runtime.v2.task",
    "io.containerd.internal.v1.restart",
    "io.containerd.monitor.container.v1.restart",
)
"""These belong to containerd's API, which is always served."""
