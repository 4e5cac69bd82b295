"""The one table of the systems of a cluster: what ``up``, ``down``, ``status``, ``doctor``, ``run`` and the docs know of them."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from sextant.cluster.installed import installed
from sextant.cluster.layout import Layout
from sextant.cluster.settings import GATEWAY, ClusterSettings

CONTROL_PLANE = "control-plane"
NODE = "node"


@dataclass(frozen=True, slots=True)
class System:
    """One process of a cluster. Its log is ``logs/NAME.log``, and ``sextant run NAME`` runs it alone."""

    name: str
    summary: str
    stands_for: tuple[str, ...] = ()
    """The originals whose place it takes."""
    ports: tuple[int, ...] = ()
    """Where it listens on loopback unless told otherwise."""
    needs: tuple[str, ...] = ()
    """The system programs that it cannot do without."""
    after: tuple[str, ...] = ()
    """The systems that it needs."""
    factory: tuple[str, str] = ("", "")
    """What must be registered for the system to be there; empty for those that always are."""
    arguments: Callable[[Layout], list[str]] | None = None
    """The words that start it, where they are not ``run NAME --data-dir DIRECTORY``."""
    is_optional: bool = False
    """Whether it starts only where ``up`` was given ``--with NAME``."""
    extra: str = ""
    """The extra of this package without which it cannot start."""

    def log_file(self, layout: Layout) -> Path:
        return layout.logs / f"{self.name}.log"

    def command(self, layout: Layout) -> list[str]:
        if self.arguments is not None:
            return self.arguments(layout)
        return ["run", self.name, "--data-dir", str(layout.root)]

    @property
    def is_there(self) -> bool:
        kind, type_ = self.factory
        return not kind or type_ in installed().types(kind)


def _telemetry(layout: Layout) -> list[str]:
    from sextant.cluster.wiring.defaults import telemetry_configuration

    return ["run", "otelcol", "--config", str(telemetry_configuration(layout))]


def _metrics(layout: Layout) -> list[str]:
    from sextant.cluster.wiring.defaults import metrics_configuration
    from sextant.cluster.wiring.scrapejobs import ADDRESS

    blocks = layout.root / "metrics"
    return [
        *("run", "prometheus", f"--config.file={metrics_configuration(layout)}"),
        *(f"--storage.tsdb.path={blocks}", f"--web.listen-address={ADDRESS}"),
        *(f"--kube-state.kubeconfig={layout.kubeconfig}", "--config.auto-reload", "--config.auto-reload-interval=5s"),
        "--web.cors.origin=",  # no web site that the user visits may read the cluster's metrics
    ]


def _mesh(layout: Layout) -> list[str]:
    file = layout.root / "mesh" / "config.yaml"
    return [
        "run",
        "mesh",
        f"--directory={layout.root / 'mesh'}",
        f"--kubeconfig={layout.kubeconfig}",
        f"--bridge-address={GATEWAY}",
        *(["--config", str(file)] if file.exists() else []),
    ]


def _registry(layout: Layout) -> list[str]:
    places = [f"--directory={layout.root / 'registry'}", f"--runtime-directory={layout.root / 'runtime'}"]
    return [*_registered("registry")(layout), *places]


def _inference(layout: Layout) -> list[str]:
    return [*_in_cluster("inference", layout), "--http-port=8008", "--grpc-port=8033"]


def _in_cluster(name: str, layout: Layout) -> list[str]:
    return [*_registered(name)(layout), f"--kubeconfig={layout.kubeconfig}"]


SYSTEMS = (
    System(
        CONTROL_PLANE,
        "store, API server, controllers and scheduler in one process",
        ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"),
        ports=(6443,),
    ),
    System(
        NODE,
        "containers, services and cluster DNS",
        ("containerd", "kubelet", "kube-proxy", "CoreDNS"),
        ports=(10250,),
        needs=("runc", "nft", "ip"),
        after=(CONTROL_PLANE,),
    ),
    System(
        "mesh",
        "tells proxies where services are and who may reach them",
        ("istiod",),
        ports=(15010, 15012, 15014, 15017),
        after=(CONTROL_PLANE,),
        factory=("system", "mesh"),
        arguments=_mesh,
    ),
    System(
        "metrics",
        "asks the others for their metrics, keeps them, and answers queries",
        ("Prometheus",),
        ports=(9090,),
        after=(CONTROL_PLANE,),
        factory=("program", "prometheus"),
        arguments=_metrics,
    ),
    System(
        "telemetry",
        "takes traces, metrics and logs of applications, and passes them on",
        ("OpenTelemetry Collector",),
        ports=(4317, 4318, 8888, 16686),
        factory=("program", "otelcol"),
        arguments=_telemetry,
    ),
    System(
        "policies",
        "admission policies in WebAssembly",
        ("Kubewarden",),
        after=(CONTROL_PLANE,),
        arguments=partial(_in_cluster, "policies"),
        is_optional=True,
        extra="wasm",
    ),
    System(
        "inference",
        "serves ONNX models",
        ("Triton", "KServe"),
        ports=(8008, 8033),
        after=(CONTROL_PLANE,),
        arguments=_inference,
        is_optional=True,
        extra="inference",
    ),
    System(
        "pipelines",
        "runs tasks and pipelines, and signs their provenance",
        ("Tekton Pipelines", "Tekton Chains"),
        after=(CONTROL_PLANE,),
        arguments=partial(_in_cluster, "pipelines"),
        is_optional=True,
    ),
    System(
        "registry",
        "keeps images and their signatures",
        ("distribution",),
        ports=(5000,),
        arguments=_registry,
        is_optional=True,
    ),
)
_PROVIDED = frozenset(
    {
        "store",
        "store-server",
        "apiserver",
        "controllers",
        "scheduler",
        "kube-scheduler",
        "resource-metrics",
        "runtime",
        "image-policy",
        "bundled-objects",
    }
)
"""Systems that are parts of those above."""


def systems() -> list[System]:
    """Return those that this installation has, in the order of their start: ours, then those of other packages."""
    known = {system.name for system in SYSTEMS} | _PROVIDED
    others = [
        System(name, "of another package", after=(CONTROL_PLANE,), arguments=_registered(name))
        for name in installed().types("system")
        if name not in known
    ]
    return [system for system in SYSTEMS if system.is_there] + others


def _registered(name: str) -> Callable[[Layout], list[str]]:
    """Return what starts a registered system: with ``DATA/NAME.yaml`` as its configuration where that file is."""

    def arguments(layout: Layout) -> list[str]:
        file = layout.root / f"{name}.yaml"
        return ["run", name, *(["--config", str(file)] if file.exists() else [])]

    return arguments


def chosen(settings: ClusterSettings) -> list[System]:
    """Return the systems of a cluster with these settings."""
    left_out = {*settings.without, *settings.displaced, *([] if settings.node else [NODE])}
    left_out |= {system.name for system in SYSTEMS if system.is_optional} - set(settings.added)
    return [
        system for system in systems() if system.name not in left_out and (system.name == NODE or not settings.joined)
    ]


def reserved_ports(settings: ClusterSettings) -> frozenset[int]:
    """Return the loopback ports that no Service may take, since clients trust them to be the cluster's own systems."""
    return frozenset({settings.port, settings.kubelet_port, *(port for system in SYSTEMS for port in system.ports)})
