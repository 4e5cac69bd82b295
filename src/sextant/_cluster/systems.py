"""The table of a cluster's systems, such as the control plane and the node. Each runs as one process.

Used by ``up``, ``down``, ``status``, ``doctor``, ``run`` and the docs.
"""

import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Literal

from sextant._cluster import roles
from sextant._cluster.bundled.parts import KUBE_STATE_METRICS, MESH_CRDS
from sextant._cluster.configured_ports import configured_ports
from sextant._cluster.defaults import alertmanager
from sextant._cluster.installed import installed
from sextant._cluster.layout import POD_LOGS_FILE, Layout
from sextant._cluster.ports import CONSOLE_PORT, LISTENERS, start_ports
from sextant._cluster.settings import ClusterSettings, load_settings
from sextant._shared.foundation.files import presence

ETCD = "etcd"
CONTROL_PLANE = "control-plane"
NODE = "node"
NODE_LISTENERS = "node-listeners"
API_BALANCER = "api-balancer"
ALERTMANAGER = "alertmanager"
ROOTLESS_INFERENCE_ADDRESS = "127.88.0.1"
"""Where the inference server listens for the pods' connections that a rootless node forwards."""
CONFINE_VARIABLE = "SEXTANT_CONFINE_AS"
"""The environment variable that tells a supervised process which system's sandbox to enter."""
SEPARATE_LISTENERS_VARIABLE = "SEXTANT_SEPARATE_LISTENERS"
"""The environment variable that tells a node that another process serves its DNS and its published ports."""


@dataclass(frozen=True, slots=True)
class Confinement:
    """Declares what a system may access from its sandbox when ``sextant up`` runs as root.

    Installed software and the files named in its configuration are always accessible. Paths are relative to the data
    directory.
    """

    directories: tuple[str, ...] = ()
    """The directories that the system may write to."""
    configuration: str = ""
    """The name of the system's configuration file, if it is not ``NAME.yaml``."""
    paths_start_at_file: bool = False
    """Whether relative paths in the configuration are resolved against its file rather than the working directory."""
    reads_if_enabled: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Extra readable paths, keyed by the boolean setting that must be enabled for them."""
    pulls_artifacts: bool = False
    """Whether the system needs the host's registry credentials and mirror configuration."""
    uses_registry_hosts: bool = False
    """Whether the system needs the host's registry mirror configuration, but not its credentials."""
    named_by_objects: Literal["", "models", "modules"] = ""
    """Which host files referenced by API objects the system reads: inference models or policy modules."""
    generated_configuration: str = ""
    """A further configuration file, which ``up`` writes."""
    programs: tuple[str, ...] = ()
    """The programs that the system runs, wherever they are on the PATH."""
    fallback_configuration: str = ""
    """The supervisor's copy of the last valid configuration file, which need not exist."""


@dataclass(frozen=True, slots=True)
class System:
    """A cluster system that runs as one supervised process.

    Its log is ``logs/NAME.log``, and ``sextant run NAME`` runs it alone.
    """

    name: str
    summary: str
    stands_for: tuple[str, ...] = ()
    """The upstream programs that the system replaces."""
    ports: tuple[int, ...] = ()
    """The system's default loopback ports."""
    needs: tuple[str, ...] = ()
    """The host programs that the system requires."""
    after: tuple[str, ...] = ()
    """The systems that must start before this one."""
    factory: tuple[str, str] = ("", "")
    """The kind and type of the factory that must be registered for this system to be available.

    Empty if it is always available.
    """
    arguments: Callable[[Layout], list[str]] | None = None
    """Builds the system's command line, if that is not ``run NAME --data-dir DIRECTORY``."""
    is_optional: bool = False
    """Whether the system starts only if ``up`` was given ``--with NAME``."""
    extra: str = ""
    """The Python package extra that must be installed for this system."""
    confinement: Confinement | None = None
    """The system's sandbox declaration. None means that it runs with the privileges of its parent process."""
    api_rules: tuple[str, ...] = ()
    """The RBAC rules of the system's ClusterRole. If there are any, it gets its own kubeconfig."""
    page: tuple[str, int] | None = field(default=None, kw_only=True)
    """The name and the port of the system's web page, if it has one."""

    @property
    def user(self) -> str:
        """The system's Kubernetes user name, which also names its ClusterRole and ClusterRoleBinding."""
        return f"system:sextant:{self.name}"

    def credentials(self, layout: Layout) -> Path:
        """Return the directory with the system's ``kubeconfig``, ``ca.crt``, ``client.crt`` and ``client.key``."""
        return roles.credentials_directory(layout, self.name)

    def kubeconfig(self, layout: Layout) -> Path:
        return _kubeconfig(self.name, layout)

    def scratch(self, layout: Layout) -> Path:
        """Return the directory for the system's temporary files and caches when it is sandboxed."""
        return layout.run / "scratch" / self.name

    def configuration(self, layout: Layout) -> Path:
        """Return the system's configuration file, which need not exist."""
        return layout.root / ((self.confinement and self.confinement.configuration) or f"{self.name}.yaml")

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


def _kubeconfig(name: str, layout: Layout) -> Path:
    """Return the system's own kubeconfig, or the data directory's if no local control plane issues one."""
    own, settings = roles.credentials_directory(layout, name) / "kubeconfig", load_settings(layout)
    return layout.kubeconfig if settings and CONTROL_PLANE in settings.without and not own.exists() else own


def _telemetry(layout: Layout) -> list[str]:
    from sextant._cluster.defaults.config_files import telemetry_configuration, verification_flags
    from sextant._cluster.pod_logs import pod_logs_configuration

    own = telemetry_configuration(layout)
    pod_logs = pod_logs_configuration(layout, load_settings(layout) or ClusterSettings(node=False))
    files = [*(["--config", str(pod_logs)] if pod_logs else []), "--config", str(own)]
    return ["run", "otelcol", *files, *verification_flags(layout)]


def _metrics(layout: Layout) -> list[str]:
    from sextant._cluster.defaults.config_files import metrics_configuration
    from sextant._cluster.defaults.scrape_jobs import ADDRESS, FALLBACK_JOBS

    blocks, kubeconfig = layout.root / "metrics", _kubeconfig("metrics", layout)
    has_kube_state = KUBE_STATE_METRICS not in (load_settings(layout) or ClusterSettings()).disabled
    has_alertmanager = (load_settings(layout) or ClusterSettings()).runs_optional(ALERTMANAGER)
    file = metrics_configuration(layout, has_kube_state=has_kube_state, has_credentials=kubeconfig != layout.kubeconfig)
    return [
        *("run", "prometheus", f"--config.file={file}"),
        *(f"--storage.tsdb.path={blocks}", f"--web.listen-address={ADDRESS}"),
        *([f"--kube-state.kubeconfig={kubeconfig}"] if has_kube_state else []),
        f"--monitors.kubeconfig={kubeconfig}",
        *(f"--scrape.fallback-job={name}" for name in FALLBACK_JOBS),
        *([f"--alertmanager.address={alertmanager.ADDRESS}"] if has_alertmanager else []),
        *("--config.auto-reload", "--config.auto-reload-interval=5s"),
        "--web.enable-otlp-receiver",
        "--web.cors.origin=",  # no web site that the user visits may read the cluster's metrics
    ]


def _mesh(layout: Layout) -> list[str]:
    file, settings = layout.root / "mesh" / "config.yaml", load_settings(layout) or ClusterSettings()
    return [
        "run",
        "mesh",
        f"--directory={layout.root / 'mesh'}",
        f"--kubeconfig={_kubeconfig('mesh', layout)}",
        f"--bridge-address={settings.gateway}",
        *(["--discovery-address=istiod.kube-system.svc:15012"] if settings.is_shared else []),
        *_election(layout),
        *(["--existing-crds-only"] if MESH_CRDS in settings.disabled else []),
        *([] if presence.is_absent(file) else ["--config", str(file)]),
    ]


def _api_balancer(layout: Layout) -> list[str]:
    settings = load_settings(layout) or ClusterSettings()
    files = [f"--kubeconfig={layout.kubeconfig}", f"--state-file={layout.api_servers_file}"]
    return ["run", API_BALANCER, f"--server={settings.server_url}", "--direct", *files]


def console_directory(layout: Layout) -> Path:
    """Return the directory with the socket at which the console hands out sign-in links."""
    return layout.run / "console"


def web_pages(settings: ClusterSettings) -> dict[str, str]:
    """Return the addresses of the enabled systems' web pages, by the names under which they link to each other."""
    return {system.page[0]: f"http://127.0.0.1:{system.page[1]}" for system in chosen(settings) if system.page}


def console_sources(settings: ClusterSettings) -> dict[str, str]:
    """Return the addresses of the enabled systems that the console reads from, by its options' names."""
    options = {"metrics": "prometheus", "telemetry": "traces", "mesh": "mesh", "models": "models"}
    return {options[name]: url for name, url in web_pages(settings).items() if name in options}


def _console(layout: Layout) -> list[str]:
    sources = console_sources(load_settings(layout) or ClusterSettings())
    urls = [f"--{name}={url}" for name, url in sources.items()]
    return ["run", "console", "--on-demand", f"--directory={console_directory(layout)}", *urls]


def _registry(layout: Layout) -> list[str]:
    places = [f"--directory={layout.root / 'registry'}", f"--runtime-directory={layout.root / 'runtime'}"]
    if CONTROL_PLANE not in (load_settings(layout) or ClusterSettings()).without:
        places.append(f"--digests-in-use={layout.digests_in_use}")
    return [*_registered("registry")(layout), *places]


def _inference(layout: Layout) -> list[str]:
    volumes = f"--volumes-directory={layout.node / 'volumes'}"
    settings = load_settings(layout) or ClusterSettings()
    prefix = (settings.cluster_cidr if settings.tunnel_address else settings.pod_cidr).partition("/")[2]
    address = f"{ROOTLESS_INFERENCE_ADDRESS}/8" if os.geteuid() else f"{settings.gateway}/{prefix}"
    pods = [f"--pod-address={address}"] if settings.node else []
    return [*_in_cluster("inference", layout), "--http-port=8008", "--grpc-port=8033", volumes, *pods]


def _in_cluster(name: str, layout: Layout) -> list[str]:
    return [*_registered(name)(layout), f"--kubeconfig={_kubeconfig(name, layout)}"]


def _elected(name: str, layout: Layout) -> list[str]:
    return [*_in_cluster(name, layout), *_election(layout)]


def _policies(layout: Layout) -> list[str]:
    """Return the policy server's command line. All API servers must reach the webhook of its leader."""
    settings = load_settings(layout) or ClusterSettings()
    address = settings.gateway if settings.node else settings.advertise_address
    return [*_elected("policies", layout), *([f"--webhook-address={address}"] if settings.is_shared else [])]


def _election(layout: Layout) -> list[str]:
    """Return ``--leader-elect`` if the cluster uses external etcd, as other machines may run the same system."""
    settings = load_settings(layout)
    return ["--leader-elect"] if settings and settings.store else []


SYSTEMS = (
    System(
        CONTROL_PLANE,
        "store, API server, controllers and scheduler in one process",
        ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"),
        ports=start_ports(CONTROL_PLANE),
    ),
    System(
        NODE,
        "containers and services",
        ("containerd", "kubelet", "kube-proxy"),
        ports=start_ports(NODE),
        needs=("runc", "nft", "ip"),
        after=(CONTROL_PLANE,),
    ),
    System(
        "mesh",
        "configures Envoy and gRPC proxies over xDS, and issues their certificates",
        ("istiod",),
        ports=start_ports("mesh"),
        after=(CONTROL_PLANE,),
        factory=("system", "mesh"),
        arguments=_mesh,
        confinement=Confinement(("mesh",), configuration="mesh/config.yaml", uses_registry_hosts=True),
        api_rules=roles.MESH,
        page=("mesh", 15014),
    ),
    System(
        "metrics",
        "scrapes and stores metrics, and serves PromQL queries",
        ("Prometheus",),
        ports=start_ports("metrics"),
        after=(CONTROL_PLANE,),
        factory=("program", "prometheus"),
        arguments=_metrics,
        confinement=Confinement(("metrics",), paths_start_at_file=True),
        api_rules=roles.METRICS,
        page=("metrics", 9090),
    ),
    System(
        "telemetry",
        "receives OTLP; stores traces and logs, and sends metrics to the metrics system",
        ("OpenTelemetry Collector",),
        ports=start_ports("telemetry"),
        factory=("program", "otelcol"),
        arguments=_telemetry,
        confinement=Confinement(("telemetry",), generated_configuration=POD_LOGS_FILE),
        api_rules=roles.TELEMETRY,
        page=("telemetry", 16686),
    ),
    System(
        "console",
        "the web console; it starts when it is first opened",
        ("Headlamp", "Grafana", "Kiali"),
        ports=start_ports("console"),
        after=(CONTROL_PLANE,),
        arguments=_console,
        confinement=Confinement(("run/console",)),
        page=("console", CONSOLE_PORT),
    ),
    System(
        ALERTMANAGER,
        "the real Alertmanager, which sends the metrics system's alerts by mail, to chats and to webhooks",
        ports=start_ports(ALERTMANAGER),
        needs=("alertmanager",),
        arguments=alertmanager.system_command,
        is_optional=True,
        confinement=Confinement(
            (ALERTMANAGER,),
            paths_start_at_file=True,
            programs=alertmanager.PROGRAMS,
            fallback_configuration=alertmanager.LAST_VALID,
        ),
    ),
    System(
        "policies",
        "admission policies in WebAssembly",
        ("Kubewarden",),
        after=(CONTROL_PLANE,),
        arguments=_policies,
        is_optional=True,
        extra="wasm",
        confinement=Confinement(pulls_artifacts=True, named_by_objects="modules"),
        api_rules=roles.POLICIES,
    ),
    System(
        "inference",
        "serves ONNX models",
        ("Triton", "KServe"),
        ports=start_ports("inference"),
        after=(CONTROL_PLANE,),
        arguments=_inference,
        is_optional=True,
        extra="inference",
        confinement=Confinement(pulls_artifacts=True, named_by_objects="models"),
        api_rules=roles.INFERENCE,
        page=("models", 8008),
    ),
    System(
        "pipelines",
        "runs tasks and pipelines, and signs their provenance",
        ("Tekton Pipelines", "Tekton Triggers", "Tekton Chains"),
        after=(CONTROL_PLANE,),
        arguments=partial(_elected, "pipelines"),
        is_optional=True,
        confinement=Confinement(uses_registry_hosts=True),
        api_rules=roles.PIPELINES,
    ),
    System(
        "registry",
        "an OCI registry for images and their signatures",
        ("distribution",),
        ports=start_ports("registry"),
        arguments=_registry,
        is_optional=True,
        confinement=Confinement(
            ("registry", "run/registry"), reads_if_enabled={"serve_node_images": ("runtime/images", "runtime/content")}
        ),
    ),
)
BALANCER = System(
    API_BALANCER,
    "relays this machine's API connections to a healthy API server; only where there can be several",
    ports=start_ports(API_BALANCER),
    arguments=_api_balancer,
)
"""Runs wherever ``ClusterSettings.has_balancer`` holds, just before its first client. It cannot be left out."""
LISTENERS_OF_NODE = System(
    NODE_LISTENERS,
    "cluster DNS, published ports and pods' access to the API; runs beside each node, and outlasts its restarts",
    ("CoreDNS", "k3s's ServiceLB"),
    after=(CONTROL_PLANE,),
)
"""Runs wherever the node does. It starts before the node and stops after it."""
_PROVIDED = frozenset(
    {
        "store",
        "store-server",
        "apiserver",
        "controllers",
        "scheduler",
        "kube-controller-manager",
        "kube-scheduler",
        "resource-metrics",
        "runtime",
        "image-policy",
        "bundled-objects",
    }
)
"""Registered systems that run inside another system's process instead of their own."""


ETCD_MEMBER = System(
    ETCD,
    "a member of the cluster's etcd; only with 'up --ha' or 'join --control-plane'",
    ports=start_ports(ETCD),
    needs=("etcd",),
    arguments=lambda layout: ["run", "etcd-member", "--data-dir", str(layout.root)],
)
"""Runs first wherever ``ClusterSettings.ha`` holds. It cannot be left out."""


def systems() -> list[System]:
    """Return the installed systems in start order: built-in ones, then third-party ones."""
    known = {system.name for system in SYSTEMS} | _PROVIDED | {API_BALANCER}
    others = [
        System(name, "of another package", after=(CONTROL_PLANE,), arguments=_registered(name))
        for name in installed().types("system")
        if name not in known
    ]
    return [system for system in SYSTEMS if system.is_there] + others


def _registered(name: str) -> Callable[[Layout], list[str]]:
    """Return the command line builder of a registered system, which uses ``DATA/NAME.yaml`` if it exists."""

    def arguments(layout: Layout) -> list[str]:
        file = layout.root / f"{name}.yaml"
        return ["run", name, *([] if presence.is_absent(file) else ["--config", str(file)])]

    return arguments


def chosen(settings: ClusterSettings) -> list[System]:
    """Return the systems that are enabled by these cluster settings, in start order."""
    left_out = {*settings.without, *settings.displaced, *([] if settings.node else [NODE])}
    left_out |= {system.name for system in SYSTEMS if system.is_optional} - set(settings.added)
    enabled = [
        system for system in systems() if system.name not in left_out and (system.name == NODE or not settings.joined)
    ]
    names = [system.name for system in enabled]
    if settings.has_balancer and (settings.joined or CONTROL_PLANE in names):
        # after the control plane, which writes its kubeconfig
        enabled.insert(0 if settings.joined else names.index(CONTROL_PLANE) + 1, BALANCER)
    if NODE in names:
        enabled.insert([system.name for system in enabled].index(NODE), LISTENERS_OF_NODE)
    return [ETCD_MEMBER, *enabled] if settings.ha else enabled


def essential(settings: ClusterSettings) -> set[str]:
    """Return the enabled systems without which the cluster is not ready: Kubernetes' own, or all if none is enabled."""
    names = {system.name for system in chosen(settings)}
    return names & {ETCD, CONTROL_PLANE, API_BALANCER, NODE} or names


def bound_ports(settings: ClusterSettings, layout: Layout) -> frozenset[int]:
    """Return the ports that the systems bind when they start: the defaults, and those to which they were moved."""
    ports = {settings.port, settings.kubelet_port, *([settings.balancer_port] if settings.has_balancer else [])}
    ports.update(ETCD_MEMBER.ports if settings.ha else ())
    for system in SYSTEMS:
        ports.update(system.ports)
        if system.confinement and system.name != "metrics":  # its file names the ports that it scrapes, not its own
            ports |= configured_ports(system.configuration(layout))
    return frozenset(ports)


def reserved_ports(settings: ClusterSettings, layout: Layout) -> frozenset[int]:
    """Return the loopback ports that no Service may take, since clients trust them to be the cluster's own systems."""
    rows = (row for row in LISTENERS if "TCP" in row.protocols and not row.is_on_bridge_only)
    return bound_ports(settings, layout) | {settings.balancer_port, *(port for row in rows for port in row.ports)}
