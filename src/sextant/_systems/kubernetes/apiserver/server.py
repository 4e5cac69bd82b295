"""The generic API server component: storage, registry, handler chain and listeners.

It is ready within a second of process start, because caches, schemas and printers are built on first use. A write is
acknowledged only after the engine has committed it. In-process and network callers share one handler.
"""

import logging
import random
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from dataclasses import dataclass, field
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Any

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.component import Host, Status
from sextant._shared.kube.kinds.versions.profile import DEFAULT_PROFILE, ApiProfile
from sextant._shared.wire.http.messages import Handler
from sextant._shared.wire.http.server import HttpServer, TCPListener, UnixListener
from sextant._shared.wire.limits import Limits
from sextant._systems.etcd.engine import Engine
from sextant._systems.kubernetes.apiserver import health
from sextant._systems.kubernetes.apiserver.admission.builtin import built_in_plugins
from sextant._systems.kubernetes.apiserver.admission.chain import AdmissionChain
from sextant._systems.kubernetes.apiserver.cache.watchers import WatchTimers
from sextant._systems.kubernetes.apiserver.dialer import Dialer
from sextant._systems.kubernetes.apiserver.handlers.dispatch import Dispatcher
from sextant._systems.kubernetes.apiserver.handlers.options import HandlerDependencies
from sextant._systems.kubernetes.apiserver.handlers.watch import MINIMUM_TIMEOUT_SECONDS
from sextant._systems.kubernetes.apiserver.health_checks import HealthChecks
from sextant._systems.kubernetes.apiserver.objects.allocators import ServiceAllocation, ServiceRanges
from sextant._systems.kubernetes.apiserver.objects.builder import EVENT_TTL_SECONDS, ResourceBuilder
from sextant._systems.kubernetes.apiserver.objects.pod_ranges import PodRangeReservation
from sextant._systems.kubernetes.apiserver.objects.resources import ResourceRegistry
from sextant._systems.kubernetes.apiserver.persistence.ciphers import EncryptionConfig
from sextant._systems.kubernetes.apiserver.persistence.compaction import compact_regularly
from sextant._systems.kubernetes.apiserver.persistence.fencing import Fence
from sextant._systems.kubernetes.apiserver.request.authorization import AllowAll, Attributes, Authorizer, Decision
from sextant._systems.kubernetes.apiserver.request.chain import REQUEST_TIMEOUT_SECONDS, HandlerChain
from sextant._systems.kubernetes.apiserver.request.routes import Routes
from sextant._systems.kubernetes.apiserver.request.user import Authenticator
from sextant._systems.kubernetes.apiserver.storage_metrics import storage_lines
from sextant._systems.kubernetes.apiserver.store_health import StoreHealth

if TYPE_CHECKING:
    from sextant._shared.kube.kinds.versions.emulation import Emulation
    from sextant._systems.kubernetes.apiserver.request.context import ApiHandler


@dataclass(frozen=True, slots=True)
class ApiServerConfig:
    """Settings of the generic API server.

    With no ``listeners``, only in-process callers are served. ``seed`` makes generated names deterministic, for tests.
    History older than one to two ``compaction_interval_seconds`` is compacted; 0 disables compaction.
    """

    listeners: Sequence[TCPListener | UnixListener] = ()
    limits: Limits | None = None
    service_ranges: ServiceRanges = field(default_factory=ServiceRanges)
    allow_anonymous: bool = True
    compaction_interval_seconds: float = 300.0
    seed: int | None = None
    encryption: EncryptionConfig | None = None
    strict_apply: bool = True
    """Reject a server-side apply with unknown fields regardless of fieldValidation, as kube-apiserver does."""
    shared_store: bool = False
    """Whether other API servers may use the same store. Allocations and quotas are then coordinated through it."""
    event_ttl_seconds: int = EVENT_TTL_SECONDS
    """How long an Event is kept after its last change; 0 keeps it for ever."""
    request_timeout_seconds: float = REQUEST_TIMEOUT_SECONDS
    min_watch_seconds: float = MINIMUM_TIMEOUT_SECONDS
    """A watch without ``timeoutSeconds`` lasts one to two times as long."""
    profile: ApiProfile = field(default=DEFAULT_PROFILE, kw_only=True)
    """The Kubernetes version, the feature gates and the enabled APIs."""
    apply_leaves_null: bool = field(default=False, kw_only=True)
    """Make null of an object that an apply empties, which a CRD's schema then refuses. It is a defect of Kubernetes,
    for the servers that have to predict its answers."""
    notices: tuple[str, ...] = field(default=(), kw_only=True)
    """Warnings about the configuration, which clients get with discovery."""


class ApiServer:
    """The generic API server. ``extensions`` are awaited in order before the listeners open, to register routes."""

    def __init__(
        self,
        engine: Engine,
        config: ApiServerConfig | None = None,
        clock: Clock | None = None,
        *,
        authenticators: Sequence[Authenticator] = (),
        authorizer: Authorizer | None = None,
        extensions: Sequence[Extension] = (),
    ) -> None:
        self.engine = engine
        self.config = config or ApiServerConfig()
        self.clock: Clock = clock or SystemClock()
        self.rng = random.Random(self.config.seed)  # noqa: S311 - names, not secrets
        self.registry = ResourceRegistry()
        self.routes = Routes()
        self.emulation: Emulation | None = None
        if self.config.profile != DEFAULT_PROFILE:
            self.emulation = import_module("sextant._shared.kube.kinds.versions.emulation").emulation_of(
                self.config.profile
            )
        self.routes.unserved = self.emulation.unserved if self.emulation else frozenset()
        self.dialer = Dialer()
        self._timers = WatchTimers(self.clock)
        self.builder = ResourceBuilder(
            engine,
            self.clock,
            self._timers,
            self.spawn,
            self.rng,
            self.config.encryption,
            self.config.event_ttl_seconds,
        )
        self.builder.emulation = self.emulation
        self._add_allocators()
        self.builder.register_built_in(self.registry)
        self.admission = AdmissionChain(
            built_in_plugins(self.registry, self.clock, engine if self.config.shared_store else None)
        )
        environment = HandlerDependencies(
            self.admission, self._decide, self.config.strict_apply, apply_leaves_null=self.config.apply_leaves_null
        )
        self.chain = HandlerChain(
            self._dispatcher(environment),
            authenticators=list(authenticators),
            authorizer=authorizer or AllowAll(),
            clock=self.clock,
            allow_anonymous=self.config.allow_anonymous,
            request_timeout_seconds=self.config.request_timeout_seconds,
        )
        self.environment = environment
        self._extensions = list(extensions)
        # No Host guard: every request is authorized, and pods and proxies know this server by many names.
        self._http = HttpServer(self.chain, self.config.listeners, self.config.limits, self.clock, guard=None)
        self._host: Host | None = None
        self._logger = logging.getLogger("sextant.apiserver")
        self._store_health = StoreHealth(engine, self.clock)
        self._add_paths()

    @property
    def handler(self) -> Handler:
        """Return the complete handler chain, for in-process callers."""
        return self.chain

    @property
    def addresses(self) -> list[tuple[str, int] | str]:
        """Return the addresses that the server listens on, once it has started."""
        return self._http.addresses

    async def start(self, host: Host) -> None:
        self._host = host
        host.spawn(self._timers.run(), name="watch timers")
        if self.config.compaction_interval_seconds:
            compaction = compact_regularly(self.engine, self.clock, self.config.compaction_interval_seconds)
            host.spawn(compaction, name="compaction")
        if self.config.shared_store:
            host.spawn(self._store_health.run(), name="store health")
        for extension in self._extensions:
            await extension(self)
        self.chain.wrap(self.routes.middlewares)
        await self._http.start(host)
        host.report(Status.READY)

    async def stop(self) -> None:
        for kind in self.builder.kinds.values():
            kind.close()
        await self._http.stop()
        self._host = None

    def spawn(self, coro: Coroutine[Any, Any, None], name: str) -> None:
        """Run a task until the server stops."""
        if self._host is None:
            coro.close()
            raise RuntimeError("the API server is not started")
        self._host.spawn(coro, name=name)

    async def _decide(self, attributes: Attributes) -> Decision:
        """Authorize with the current authorizer, which extensions may replace."""
        return await self.chain.authorizer.authorize(attributes)

    def _dispatcher(self, environment: HandlerDependencies) -> ApiHandler:
        dispatch: ApiHandler = Dispatcher(self.registry, self.routes, environment, self.config.min_watch_seconds)
        if self.emulation:
            filters = import_module("sextant._systems.kubernetes.apiserver.emulation")
            dispatch = filters.keeping_newer_fields(dispatch, self.registry)
            dispatch = filters.restricted(dispatch, self.emulation, self.routes.delegates)
        if self.config.notices:
            dispatch = import_module("sextant._systems.kubernetes.apiserver.emulation").announcing(
                dispatch, self.config.notices
            )
        return dispatch

    def _add_allocators(self) -> None:
        hooks, fence = self.builder.hooks, None
        if self.config.shared_store:
            fence = Fence(self.engine, "services", self.clock)
            ranges = Fence(self.engine, "pod-ranges", self.clock)
            hooks["", "nodes"] = PodRangeReservation(self.registry, ranges)
        hooks["", "services"] = ServiceAllocation(self.config.service_ranges, self.registry, self.rng, fence)

    def _add_paths(self) -> None:
        readiness = self.routes.readiness
        readiness["ping"] = lambda: None
        readiness["shutdown"] = lambda: None if self._host is not None else "shutting down"
        readiness["etcd"] = readiness["etcd-readiness"] = self._store_health.check
        # A shared store is probed in the background, so that a health check never waits for it.
        HealthChecks(self.routes, None if self.config.shared_store else self._store_health.probe).install()
        self.routes.collectors.append(partial(storage_lines, self.engine, self.registry, self.builder, self.clock))
        git_version = self.config.profile.git_version
        version = partial(health.version, git_version=git_version)
        self.routes.paths |= {"/version": version, "/version/": version}
        self.routes.paths["/metrics"] = health.metrics(
            self.chain.stats, self._watchers, self._http.stats, self.engine, self.routes.collectors, git_version
        )

    def _watchers(self) -> dict[str, int]:
        return {
            kind.prefix.decode().removeprefix("/registry/").strip("/"): kind.hub.watcher_count
            for kind in self.builder.kinds.values()
        }


type Extension = Callable[[ApiServer], Awaitable[None]]
