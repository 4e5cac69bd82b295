"""A test control plane in the caller's event loop: the real API server, controllers and scheduler, no binaries.

It runs the production code, reachable in process or over TLS on a free port, and stops with the block. On its
simulated nodes, pods run without processes. Upstream counterparts: envtest, and kwok for the nodes.
"""

import logging
import os
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field, replace
from functools import partial
from importlib import import_module
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self

from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.component import Component
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.platform.files import make_private_dir
from sextant._shared.foundation.registry import Factory, Registry
from sextant._shared.kube.apimachinery.admission import AdmissionRule
from sextant._shared.kube.client.endpoint import client_for
from sextant._shared.kube.client.kubeconfig import single_user, write
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.versions.profile import ApiProfile, profile_of
from sextant._shared.wire.http.server import TCPListener
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.kubernetes.apiserver.admission.config import AdmissionConfig, installed_rules
from sextant._systems.kubernetes.apiserver.assembly import FeaturesConfig
from sextant._systems.kubernetes.apiserver.audit.log import AuditConfig
from sextant._systems.kubernetes.apiserver.audit.policy import Policy, Rule
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer, ServerConfig
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._systems.kubernetes.apiserver.server import ApiServer, ApiServerConfig
from sextant._tools.simulation.builder import Blueprint, build_cluster
from sextant._tools.simulation.clock import SimulationClock
from sextant._tools.simulation.nodes import NodeSpec
from sextant._tools.simulation.outcomes import PodRule
from sextant._tools.simulation.settling import SETTLE_SECONDS
from sextant._tools.simulation.time_control import TimeControl

if TYPE_CHECKING:
    from sextant._systems.kubernetes.controllers import context as controller_context
    from sextant._systems.kubernetes.scheduler.config import settings as scheduler_settings
    from sextant._tools.simulation import fake_cri
    from sextant._tools.simulation import workers as simulated_workers
    from sextant._tools.simulation.local import kubelet as local_kubelet
    from sextant._tools.simulation.local import pods as local_pods
    from sextant._tools.simulation.local.programs import LocalProgram
else:  # an API server alone loads none of these
    controller_context = DeferredModule("sextant._systems.kubernetes.controllers.context")
    scheduler_settings = DeferredModule("sextant._systems.kubernetes.scheduler.config.settings")
    fake_cri = DeferredModule("sextant._tools.simulation.fake_cri")
    simulated_workers = DeferredModule("sextant._tools.simulation.workers")
    local_kubelet = DeferredModule("sextant._tools.simulation.local.kubelet")
    local_pods = DeferredModule("sextant._tools.simulation.local.pods")

ADMIN = "kubernetes-admin"
MASTERS = ("system:masters",)

# The store warns of every stall of its event loop, which it shares with the whole cluster and with blocking tests.
logging.getLogger("sextant.simulation.store").setLevel(logging.ERROR)


@dataclass(frozen=True, slots=True)
class ClusterOptions:
    """Options of a test cluster.

    ``controllers`` lists the controllers to run by name, or "*" for all. ``listen`` serves TLS on a free port and
    writes a kubeconfig.
    """

    controllers: tuple[str, ...] = ("*",)
    scheduler: bool = True
    fake_node: bool = False
    listen: bool = False
    node_name: str = "node-1"
    scheduler_config: "scheduler_settings.SchedulerConfig | None" = field(default=None, kw_only=True)  # noqa: UP037 - unquoted, it loads the module
    admission_rules: Sequence[Factory[Any, AdmissionRule]] = field(default=(), kw_only=True)
    """Additional admission plug-ins to run besides the installed ones."""
    admission_settings: Mapping[str, JSONObject] = field(default_factory=dict, kw_only=True)
    nodes: Sequence[NodeSpec] = field(default=(), kw_only=True)
    """The simulated nodes. ``fake_node`` instead runs the agent on this host, with a runtime that the test scripts."""
    pod_rules: Sequence[PodRule] = field(default=(), kw_only=True)
    audit_log: Path | None = field(default=None, kw_only=True)
    kubernetes_version: str = field(default="", kw_only=True)
    """The version of the API, such as "1.34". The default is the newest."""
    feature_gates: Mapping[str, bool] = field(default_factory=dict, kw_only=True)
    """The API server's feature gates, such as ``{"ImageVolume": True}``."""
    runtime_config: Mapping[str, bool] = field(default_factory=dict, kw_only=True)
    """The APIs to turn off or on, such as ``{"autoscaling/v2": False}``."""
    ip_families: Sequence[str] = field(default=(), kw_only=True)
    """The IP families of Services, simulated nodes and their pods, the primary one first. By default IPv4."""
    system_pods: bool = field(default=False, kw_only=True)
    """Whether kube-system has simulated pods with the names and labels of kind's."""
    api_endpoints: bool = field(default=False, kw_only=True)
    """Whether the ``kubernetes`` Service has endpoints."""
    cert_manager: bool = field(default=False, kw_only=True)
    """Whether a stand-in for cert-manager issues Certificates and injects ``caBundle``."""
    like_envtest: bool = field(default=False, kw_only=True)
    """Set by ``api_only``: no ServiceAccount or add-on admission runs, and only simulated Nodes are monitored."""

    @classmethod
    def api_only(cls, controllers: Sequence[str] = (), **options: Any) -> Self:
        """Return the options of an API server alone, as envtest starts it, with what the arguments add.

        Nodes bring the scheduler, and the controller that removes their first taint.
        """
        has_nodes = bool(options.get("nodes") or options.get("fake_node"))
        options.setdefault("scheduler", has_nodes or "scheduler_config" in options)
        options.setdefault("api_endpoints", True)
        needed = ("node-lifecycle-controller",) if has_nodes else ()
        return cls((*controllers, *needed), like_envtest=True, **options)

    @property
    def has_workers(self) -> bool:
        """Whether more than the API server runs."""
        return bool(self.controllers or self.scheduler or self.nodes or self.system_pods)

    def __post_init__(self) -> None:
        if self.fake_node and sys.platform == "win32":
            raise ConfigError("fake_node needs Linux, as in WSL 2; simulated nodes do not")
        if self.fake_node and any(node.name == self.node_name for node in self.nodes):
            raise ConfigError(f"fake_node and a simulated node are both named {self.node_name!r}")


class Cluster:
    """A test cluster. ``async with Cluster() as cluster`` starts it, and leaving the block stops it."""

    def __init__(
        self,
        options: ClusterOptions | None = None,
        *,
        clock: Clock | None = None,
        directory: Path | None = None,
        _blueprint: Callable[[], Blueprint] | None = None,
        _programs: Sequence[LocalProgram] = (),
        _before_serving: Callable[[ApiServer], None] | None = None,
    ) -> None:
        """``directory`` is an existing folder to use in place of a temporary one. The caller removes it."""
        self.options = options or ClusterOptions()
        self.runtime: fake_cri.FakeRuntime | None = None
        self.clock = clock if isinstance(clock, SimulationClock) else SimulationClock(clock)
        self._given_clock = None if clock is self.clock else clock
        self._blueprint = _blueprint or self._blueprint_of_options
        self._programs = _programs
        self._before_serving = _before_serving
        self.local: local_pods.LocalPods | None = None
        self._stack = AsyncExitStack()
        self._directory = directory or Path()
        self._owns_directory = directory is None
        self._api: CompleteApiServer | None = None

    async def __aenter__(self) -> Self:
        if self._owns_directory:
            self._directory = _new_directory()
            self._stack.callback(remove_tree, self._directory, ignore_errors=True)
        try:
            await self._start()
        except BaseException:
            await self._stack.aclose()
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._stack.__aexit__(kind, error, trace)

    def client(self, user: str = ADMIN, groups: tuple[str, ...] = MASTERS) -> RestClient:
        """Return an in-process client that acts as the given user. It waits in real time."""
        return client_for(self.api, user, groups)

    @property
    def address(self) -> tuple[str, int]:
        """The API server's host and port. Available only with the ``listen`` option."""
        found = self.api.server.addresses[0]
        assert not isinstance(found, str), "a TCP listener has host and port"
        return found

    @property
    def kubeconfig(self) -> Path:
        """The path of the administrator's kubeconfig. Available only with the ``listen`` option."""
        return self._directory / "kubeconfig"

    @property
    def api(self) -> CompleteApiServer:
        """The in-process API server component."""
        assert self._api is not None, "the cluster runs only inside its block"
        return self._api

    @property
    def directory(self) -> Path:
        """The directory with all of the cluster's files."""
        return self._directory

    async def advance(self, seconds: float, timeout: float = SETTLE_SECONDS) -> None:
        """Skip ``seconds``, running everything that becomes due, in order; see ``Workers.advance``."""
        await self._workers.advance(seconds, timeout)

    async def settle(self, timeout: float = SETTLE_SECONDS) -> None:
        """Wait until the controllers, the scheduler and the nodes are idle; see ``Workers.settle``."""
        await self._workers.settle(timeout)

    def presumed_successes(self) -> list[str]:
        """Describe the containers of Jobs and Helm hooks that have succeeded only because they are simulated."""
        workers = self._workers
        return (
            workers.presumed_successes()
            if self.options.has_workers and isinstance(workers, simulated_workers.Workers)
            else []
        )

    async def lose_node(self, name: str) -> None:
        """Cut a simulated node off. The control plane notices once the node's grace period has passed."""
        await self._workers.lose_node(name)

    async def restore_node(self, name: str) -> None:
        """Reconnect a lost node."""
        await self._workers.restore_node(name)

    async def _start(self) -> None:
        self.pki = ClusterPKI(self._directory / "pki", SystemClock())
        blueprint = self._blueprint()
        if self._programs:
            blueprint = replace(blueprint, before_working=self._start_local)
        self._api, workers = await build_cluster(self._stack, blueprint, self.clock)
        assert workers is not None, "they control the time"
        self._workers = workers
        if self.options.listen:
            self._write_kubeconfig(self.pki)
        if self.options.fake_node:
            workers.connected.add(self.options.node_name)
            await self._stack.enter_async_context(
                running(self._fake_node(), clock=self._given_clock or self.clock.wall)
            )

    async def _start_local(self, api: CompleteApiServer, workers: TimeControl) -> None:
        if self.options.like_envtest or not isinstance(workers, simulated_workers.Workers):
            raise ConfigError("--local does not work with --api-only: its pods need controllers and service accounts")
        self.local = local_pods.LocalPods(self._programs, api, self.pki)
        await self._stack.enter_async_context(running({"local": self.local}))
        workers.use_kubelets(partial(local_kubelet.LocalKubelet, self.local, self.clock.wall))

    def _blueprint_of_options(self) -> Blueprint:
        profile = _profile(self.options)
        core = ApiServerConfig(
            [_listener(self.pki)] if self.options.listen else [], profile=profile, apply_leaves_null=True
        )
        audit = audit_config(self.options.audit_log) if self.options.audit_log else None
        features = FeaturesConfig(self.pki, admission=self._admission(), audit=audit)
        return Blueprint(
            self._directory / "store",
            ServerConfig(core, features),
            self._create_workers,
            api_endpoints=self.options.api_endpoints,
            ip_families=self.options.ip_families,
            before_serving=self._before_serving,
            cert_manager_ca=self.pki.ca_bundle() if self.options.cert_manager else None,
        )

    def _admission(self) -> AdmissionConfig:
        installed = [] if self.options.like_envtest else _installed_rules()
        rules = {rule.type: rule for rule in (*installed, *self.options.admission_rules)}
        settings = self.options.admission_settings
        disabled = frozenset({"ServiceAccount"} if self.options.like_envtest else ())
        return AdmissionConfig(list(rules.values()), settings, enabled=frozenset(settings), disabled=disabled)

    def _create_workers(self, api: CompleteApiServer) -> TimeControl:
        pki = self.pki
        options = self.options
        if not options.has_workers:
            return TimeControl(api, self.clock)
        config = controller_context.ControllersConfig(
            options.controllers, pki.ca_bundle().decode(), str(pki.ca_file), str(pki.ca_key_file)
        )
        return simulated_workers.Workers(
            api,
            self.clock,
            self._directory / "nodes",
            controllers=config if options.controllers else None,
            scheduler=(options.scheduler_config or scheduler_settings.SchedulerConfig()) if options.scheduler else None,
            nodes=options.nodes,
            pod_rules=options.pod_rules,
            ignore_other_nodes=options.like_envtest and bool(options.nodes) and not options.fake_node,
            system_pods=options.system_pods,
        )

    def _fake_node(self) -> dict[str, Component]:
        # imported on demand: the agent's networking, DNS and plug-ins would slow down every start
        agent, network = (
            import_module("sextant._systems.kubernetes.node.agent"),
            import_module("sextant._systems.kubernetes.node.net.network"),
        )
        name, directory = self.options.node_name, self._directory
        self.runtime = fake_cri.FakeRuntime(directory / "cri.sock", self.clock.wall)
        config = agent.NodeConfig(
            name=name,
            data_dir=directory,
            cri_socket=self.runtime.socket,
            network=network.NodeNetworkConfig(is_enabled=False),
            log_root=directory / "logs",
        )
        client = client_for(self.api, f"system:node:{name}", ("system:nodes",), user_agent="kubelet")
        return {"runtime": self.runtime, "node": agent.NodeAgent(client, config)}

    def _write_kubeconfig(self, pki: ClusterPKI) -> None:
        host, port = self.address
        pair = pki.admin()
        certificate, key = pair.certificate.read_bytes(), pair.key.read_bytes()
        write(self.kubeconfig, single_user(f"https://{host}:{port}", ADMIN, pki.ca_bundle(), certificate, key))


def audit_config(path: Path) -> AuditConfig:
    """Return the settings to audit every request but node heartbeats. Bodies, which may hold secrets, are left out."""
    rules = (Rule("None", user_groups=("system:nodes",), namespaces=("kube-node-lease",)), Rule("Metadata"))
    return AuditConfig(Policy(rules=rules, omit_stages=("RequestReceived",)), path)


def _new_directory() -> Path:
    parent = os.environ.get("SEXTANT_TEST_TMPDIR")  # 'sextant test' removes it even if we are killed
    directory = Path(parent or tempfile.gettempdir(), f"sextant-cluster-{os.urandom(4).hex()}").absolute()
    make_private_dir(directory)
    return directory


def _installed_rules() -> list[Factory[Any, AdmissionRule]]:
    registry = Registry(BUILTIN_FACTORIES)
    registry.load_entry_points()
    return installed_rules(registry)


def _profile(options: ClusterOptions) -> ApiProfile:
    """Return the API that the options ask for. Raise ConfigError if it cannot be served in full."""
    profile = replace(
        profile_of(str(options.kubernetes_version)),
        gates=_switches("feature_gates", options.feature_gates),
        runtime_config=_switches("runtime_config", options.runtime_config),
    )
    if profile.gates or profile.runtime_config:
        emulation = import_module("sextant._shared.kube.kinds.versions.emulation").emulation_of(profile)
        if emulation.notices:
            raise ConfigError("; ".join(emulation.notices))
    return profile


def _switches(option: str, given: object) -> tuple[tuple[str, bool], ...]:
    if not isinstance(given, Mapping) or not all(isinstance(value, bool) for value in given.values()):
        raise ConfigError(f"{option} must map names to True or False, but is {given!r}")
    return tuple(given.items())


def _listener(pki: ClusterPKI) -> TCPListener:
    pki.ensure()
    pair = pki.server()
    return TCPListener("127.0.0.1", 0, ServerTLS(str(pair.certificate), str(pair.key), str(pki.ca_file)))
