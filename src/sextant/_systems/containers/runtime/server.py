"""The runtime component: detects host features, starts the plug-ins, and serves the CRI on a Unix socket."""

from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import replace

from sextant._shared.cri.server import Backend, cri_server
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.component import Host, Status
from sextant._shared.foundation.files.atomic import LockFile
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.foundation.registry import Registry
from sextant._shared.wire import grpc
from sextant._systems.containers.runtime.config import RuntimeConfig
from sextant._systems.containers.runtime.config_forms.plugin_names import CRI
from sextant._systems.containers.runtime.containerd.loader import LazyAPI
from sextant._systems.containers.runtime.crun.choice import choose_default_handler
from sextant._systems.containers.runtime.plugins.builtin import loaders
from sextant._systems.containers.runtime.plugins.graph import Context, Plugins, start_plugins
from sextant._systems.containers.runtime.probe import HostFeatures, probe


class RuntimeServer:
    """The container runtime daemon, which serves the CRI and containerd's API on ``config.socket_path``.

    Stopping it leaves the containers running; ``StopAll`` stops them. ``registry`` holds the plug-ins beyond the
    built-in ones.
    """

    def __init__(self, config: RuntimeConfig, clock: Clock, registry: Registry | None = None) -> None:
        self.config = config
        self.findings = HostFeatures()
        self.context: Context | None = None
        """What the plug-ins share, once they have started."""
        self._clock = clock
        self._registry = registry or Registry()
        self._cleanup = AsyncExitStack()

    async def start(self, host: Host) -> None:
        config = self.config
        config.root.mkdir(parents=True, exist_ok=True, mode=0o700)
        config.socket_path.parent.mkdir(parents=True, exist_ok=True)
        async with AsyncExitStack() as failure:
            failure.push_async_callback(self.stop)
            lock = LockFile(config.root / "lock", locks_folder=True)
            lock.acquire("sextant runtime")
            self._cleanup.callback(lock.release)
            cgroups = CgroupTree(config.cgroup_root)
            self.findings = await probe(config.runc, config.root, cgroups, with_apparmor=config.with_apparmor)
            config = replace(config, default_handler=await choose_default_handler(config, self.findings, cgroups))
            context = Context(config, self._clock, host, self.findings, cgroups, self._cleanup)
            await start_plugins(loaders(config, self._registry), context)
            self.context = context
            cri = _cri_backend(context)
            containerd = LazyAPI(context)
            await containerd.recover()
            server = cri_server(cri, config.socket_path, route=containerd.route, handle=getattr(cri, "handle", None))
            self._cleanup.push_async_callback(server.stop)
            await server.start(host)
            failure.pop_all()
        host.report(Status.DEGRADED if self.findings.problem else Status.READY, self.findings.problem)

    async def stop(self) -> None:
        await self._cleanup.aclose()


def _cri_backend(context: Context) -> Backend:
    plugins = Plugins("grpc", context.plugins)
    if CRI in context.config.disabled_plugins and not plugins and not plugins.failures:
        for needed in ("metadata", "transfer", "sandbox"):  # by containerd's API, which loads only at its first call
            Plugins(needed, context.plugins).single()
        return _DisabledCRI()
    backend: Backend = plugins.single()
    return backend


class _DisabledCRI:
    """Refuses every call of the CRI, on a socket that serves only containerd's API."""

    _REASON = f"{CRI} is listed in disabled_plugins"

    async def call(self, service: str, method: str, request: JSONObject) -> JSONObject:
        del service, method, request
        raise grpc.GrpcError(grpc.Status.UNIMPLEMENTED, self._REASON)

    def subscribe(self, write: Callable[[JSONObject], None]) -> Callable[[], None]:
        del write
        raise grpc.GrpcError(grpc.Status.UNIMPLEMENTED, self._REASON)
