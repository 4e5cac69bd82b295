"""The runtime's built-in plug-ins."""

import logging
from collections.abc import Callable, Iterable
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any, NamedTuple

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.programs import find_program
from sextant._shared.foundation.registry import Deps, Factory, Registry, Stability
from sextant._shared.images.blob_cache import CACHE_LINK, CachedContentStore
from sextant._shared.images.content import ContentStore
from sextant._shared.images.oci.platform import host_platform
from sextant._systems.containers.runtime.config import HandlerConfig, RuntimeConfig
from sextant._systems.containers.runtime.configfile import set_keys
from sextant._systems.containers.runtime.cri.endpoint import Endpoint
from sextant._systems.containers.runtime.cri.image_service import BorrowedImageService, ImageService
from sextant._systems.containers.runtime.cri.runtime_service import RuntimeService
from sextant._systems.containers.runtime.cri.stats import StatsService
from sextant._systems.containers.runtime.crun.handler import Crun
from sextant._systems.containers.runtime.image.collector import GarbageCollector
from sextant._systems.containers.runtime.image.differ import Differ, WarmDiffer
from sextant._systems.containers.runtime.image.sharing import BorrowedImageStore, LentImageStore
from sextant._systems.containers.runtime.image.snapshots import Snapshotter, has_native_snapshots
from sextant._systems.containers.runtime.image.store import ImageStore
from sextant._systems.containers.runtime.image.transfer import Transfer
from sextant._systems.containers.runtime.image.verification import BindirVerifier, Verifiers
from sextant._systems.containers.runtime.net.bridge import BridgeNetwork
from sextant._systems.containers.runtime.net.cni import CNINetwork
from sextant._systems.containers.runtime.plugins.graph import (
    KIND_PREFIX,
    Context,
    Loader,
    Plugin,
    PluginError,
    SkipPlugin,
)
from sextant._systems.containers.runtime.pods.containers import ContainerService
from sextant._systems.containers.runtime.pods.execs import ExecService
from sextant._systems.containers.runtime.pods.recovery import discard_earlier_boot, recover
from sextant._systems.containers.runtime.pods.sandboxes import SandboxService
from sextant._systems.containers.runtime.pods.state import State
from sextant._systems.containers.runtime.shim.handler import ShimHandler, shim_program
from sextant._systems.containers.runtime.streaming.server import StreamingServer
from sextant._systems.containers.runtime.system.records import RecordStore
from sextant._systems.containers.runtime.tasks.runc import Runc
from sextant._systems.containers.runtime.tasks.wasm import WasmHandler

type Create = Callable[[Any, Deps], Any]

logger = logging.getLogger("sextant.runtime.plugins")


class Metadata(NamedTuple):
    """The metadata plug-in: the image, sandbox and container records, and the stores that they refer to."""

    images: ImageStore
    state: State
    content: ContentStore
    snapshotter: Snapshotter


class Pods(NamedTuple):
    """The services that manage sandboxes and their containers."""

    sandboxes: SandboxService
    containers: ContainerService
    execs: ExecService


def _content(_: JSONObject, deps: Deps) -> ContentStore:
    config = deps["context"].config
    if (cache := config.data_dir / CACHE_LINK).is_symlink():
        return CachedContentStore(config.image_root / "content", cache.resolve())
    return ContentStore(config.image_root / "content", neighbour=config.data_dir / "registry")


def _chosen_snapshotter(context: Context) -> str:
    if context.config.snapshotter != "auto":
        return context.config.snapshotter
    if context.findings.tier == "none" and has_native_snapshots(context.config.root / "snapshots"):
        return "native"  # as 0.4.0 has chosen where no container can run
    return "overlayfs" if context.findings.has_overlay else "native"


def _snapshotter(name: str, _: JSONObject, deps: Deps) -> Snapshotter:
    context: Context = deps["context"]
    if (chosen := _chosen_snapshotter(context)) != name:
        raise SkipPlugin(f"the snapshotter in use is {chosen}")
    own, layers = context.config.root / "snapshots", context.config.image_root / "snapshots"
    return Snapshotter(own, use_overlay=name == "overlayfs", layers=layers)


def _metadata(_: JSONObject, deps: Deps) -> Metadata:
    config: RuntimeConfig = deps["context"].config
    content, snapshotter = deps["content"].single(), deps["snapshotter"].single(_chosen_snapshotter(deps["context"]))
    records = RecordStore(config.image_root / "images", is_durable=True)
    foreign = [platform for handler in deps["runtime"].values() for platform in handler.platforms]
    store: Callable[..., ImageStore] = ImageStore
    if config.image_sharing:
        kind = LentImageStore if config.image_root == config.root else BorrowedImageStore
        store = partial(kind, config.image_sharing)
    images = store(records, content, snapshotter, host_platform(), deps["differ"].single(), foreign)
    return Metadata(images, State(config.root), content, snapshotter)


def _collector(_: JSONObject, deps: Deps) -> GarbageCollector:
    collector = GarbageCollector(deps["metadata"].single().images, deps["context"].clock)
    deps["context"].host.spawn(collector.run(), name="garbage collection")
    return collector


def _bindir(verifier: BindirVerifier, _: Deps) -> BindirVerifier:
    if not verifier.bin_dir:
        raise SkipPlugin("no bin_dir is configured")
    return verifier


def _transfer(_: JSONObject, deps: Deps) -> Transfer:
    config, clock, metadata = deps["context"].config, deps["context"].clock, deps["metadata"].single()
    directories = (config.data_dir / "certs.d", *config.registry_directories)
    verifiers = Verifiers(deps["image-verifier"], deps["image-verifier"].failures, clock)
    providers = (config.seal,) if config.seal else tuple(deps["image-provider"].values())
    return Transfer(
        metadata.images,
        metadata.content,
        host_platform(),
        clock,
        config.insecure_registries,
        directories,
        verifiers,
        providers,
        config.control_planes,
    )


def _runc(_: JSONObject, deps: Deps) -> Runc:
    config = deps["context"].config
    return Runc(find_program(config.runc) or config.runc, config.root / "runc")


def _crun(_: JSONObject, deps: Deps) -> Runc:
    context: Context = deps["context"]
    if not (program := find_program("crun")):
        raise SkipPlugin("crun is not installed")
    root = context.config.root / "handlers" / "crun"
    has_containers = bool(presence.glob(root, "*/status"))  # they keep their runtime, whatever a new one does
    if context.findings.crun_problem and not has_containers:
        raise SkipPlugin(context.findings.crun_problem)
    return Crun(program, root, context.cgroups)


def _wasm(_: JSONObject, deps: Deps) -> Runc:
    config, library = deps["context"].config, find_spec("wasmtime")
    if library is None or library.origin is None:
        raise SkipPlugin("the extra wasm is not installed")
    return WasmHandler(
        find_program(config.runc) or config.runc, config.root / "handlers" / "wasm", Path(library.origin).parent
    )


def _configured_handler(name: str, handler: HandlerConfig, _: JSONObject, deps: Deps) -> Runc:
    wanted = shim_program(handler.shim) if handler.shim else handler.binary
    if not (program := find_program(wanted)):
        raise PluginError(f"{wanted} is not installed")
    return (ShimHandler if handler.shim else Runc)(program, deps["context"].config.root / "handlers" / name)


def _bridge(_: JSONObject, deps: Deps) -> BridgeNetwork:
    context: Context = deps["context"]
    if context.config.cni_conf_dir:
        raise SkipPlugin("CNI plug-ins are in use")
    network = BridgeNetwork(context.config.network, context.config.root / "network")
    context.host.spawn(network.keep_open(context.clock), name="firewall")
    return network


def _cni(_: JSONObject, deps: Deps) -> CNINetwork:
    config: RuntimeConfig = deps["context"].config
    if not config.cni_conf_dir:
        raise SkipPlugin("no conf_dir is configured")
    return CNINetwork(config.cni_conf_dir, config.cni_bin_dirs, config.root / "cni")


async def _pods(_: JSONObject, deps: Deps) -> Pods:
    context: Context = deps["context"]
    metadata: Metadata = deps["metadata"].single()
    config, clock, state, network = context.config, context.clock, metadata.state, deps["network"].single()
    default = deps["runtime"].single(config.default_handler)
    sandboxes = SandboxService(
        state, network, clock, tuple(deps["runtime"]), config.default_handler, config.default_sysctls
    )
    sandboxes.has_default_handler = lambda: default.is_installed
    context.cleanup.push_async_callback(sandboxes.close)
    sandboxes.containers = containers = ContainerService(
        state=state,
        sandboxes=sandboxes,
        images=metadata.images,
        snapshotter=metadata.snapshotter,
        runc=default,
        cgroups=context.cgroups,
        clamps=context.findings.clamps,
        default_cgroup_parent=config.default_cgroup_parent,
        clock=clock,
        handlers=deps["runtime"],
        state_dir=config.state_dir,
        cdi_dirs=config.cdi_dirs,
        ignores_image_volumes=config.ignores_image_volumes,
        runc_version=context.findings.runc_version,
        seal=config.seal,
    )
    containers.run_in(context.host)
    context.host.spawn(sandboxes.resume_stopped_monitors(), name="monitors")
    if not context.findings.problem:
        await discard_earlier_boot(config.root, state, containers)
        await recover(state, sandboxes, containers, network, metadata.snapshotter)
    return Pods(sandboxes, containers, ExecService(state, containers, default, clock))


async def _cri(_: JSONObject, deps: Deps) -> Endpoint:
    context: Context = deps["context"]
    images, state, content, snapshotter = deps["metadata"].single()
    sandboxes, containers, execs = deps["sandbox"].single()
    config, clock = context.config, context.clock
    streaming = StreamingServer(config.stream_host, state, containers, execs, clock, config.stream_port)
    runtime = RuntimeService(
        state=state,
        sandboxes=sandboxes,
        containers=containers,
        execs=execs,
        images=images,
        stats=StatsService(state, context.cgroups, snapshotter, clock),
        streaming=streaming,
        network=deps["network"].single(),
        findings=context.findings,
        plugins=lambda: [plugin.to_json() for plugin in context.plugins],
    )
    transfer = deps["transfer"].single()
    endpoint = Endpoint(
        runtime,
        (BorrowedImageService if isinstance(images, BorrowedImageStore) else ImageService)(
            images=images,
            content=content,
            snapshotter=snapshotter,
            transfer=transfer,
            state=state,
            host=host_platform(),
            clock=clock,
        ),
    )
    endpoint.run_in(context.host)
    context.cleanup.push_async_callback(streaming.stop)
    await streaming.start(context.host)
    return endpoint


def _differ(_: JSONObject, deps: Deps) -> Differ:
    context: Context = deps["context"]
    differ = WarmDiffer(context.host)
    context.cleanup.push_async_callback(differ.close)
    return differ


def _plugin(
    type_: str, id_: str, create: Create, *requires: str, config: Callable[[], Any] = dict
) -> Factory[Any, Any]:
    return Factory(KIND_PREFIX + type_, id_, config, create, requires, Stability.BETA)


BUILTIN = (
    _plugin("content", "content", _content),
    _plugin("snapshotter", "overlayfs", partial(_snapshotter, "overlayfs")),
    _plugin("snapshotter", "native", partial(_snapshotter, "native")),
    _plugin("differ", "streaming", _differ),
    _plugin("image-verifier", "bindir", _bindir, config=BindirVerifier),
    _plugin("runtime", "runc", _runc),
    _plugin("runtime", "crun", _crun),
    _plugin("runtime", "wasm", _wasm),
    _plugin("network", "bridge", _bridge),
    _plugin("network", "cni", _cni),
    _plugin("metadata", "records", _metadata, "content", "snapshotter", "differ", "runtime"),
    _plugin("gc", "scheduler", _collector, "metadata"),
    _plugin("transfer", "local", _transfer, "metadata", "image-verifier", "image-provider"),
    _plugin("sandbox", "podsandbox", _pods, "metadata", "runtime", "network"),
    _plugin("grpc", "cri", _cri, "metadata", "transfer", "sandbox", "network"),
)


def loaders(config: RuntimeConfig, installed: Registry) -> dict[tuple[str, str], Loader]:
    """Return a loader for each plug-in, by type and id: built-in ones, configured runtime handlers, and ``installed``.

    Raises:
        PluginError: an installed plug-in has the same name as another.

    """
    configured = [
        _plugin("runtime", name, partial(_configured_handler, name, one)) for name, one in config.handlers.items()
    ]
    _warn_of_ignored_settings(config, (*BUILTIN, *configured))
    own = Registry()
    for factory in {(factory.kind, factory.type): factory for factory in (*BUILTIN, *configured)}.values():
        own.add(factory)
    found: dict[tuple[str, str], Loader] = {}
    for registry in (own, installed):
        for kind in (kind for kind in registry.kinds() if kind.startswith(KIND_PREFIX)):
            for id_ in registry.types(kind):
                if (key := (kind.removeprefix(KIND_PREFIX), id_)) in found:
                    raise PluginError(f"{kind} {id_!r} is registered twice")
                found[key] = partial(registry.get, kind, id_)
    return found


def _warn_of_ignored_settings(config: RuntimeConfig, factories: Iterable[Factory[Any, Any]]) -> None:
    """Log the keys that are set for those of the built-in ``factories`` that have no settings."""
    uris = {Plugin(one.kind.removeprefix(KIND_PREFIX), one.type).uri for one in factories if one.default_config is dict}
    if ignored := list(set_keys({uri: section for uri, section in config.plugins.items() if uri in uris})):
        logger.warning("these settings are without effect: %s", ", ".join(ignored))
