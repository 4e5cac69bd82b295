"""The routes about the engine itself: ping, version, information, disk usage and events."""

import os
import platform
import uuid
from collections import Counter
from collections.abc import Awaitable, Callable

import sextant
from sextant._shared.foundation.clock import call_later
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.wire.http.messages import BodyStream, Reply, Response, StreamingResponse
from sextant._systems.containers.docker.api.builder import cache_usage
from sextant._systems.containers.docker.api.calls import JSON_TYPE, Call, Routes, json_line, json_reply
from sextant._systems.containers.docker.errors import InvalidParameterError
from sextant._systems.containers.docker.events import Events, is_selected
from sextant._systems.containers.docker.oci.machine import cgroup_controllers
from sextant._systems.containers.docker.times import SECOND, format_time, parse_events_end, parse_unix_time
from sextant._systems.containers.runtime.probe import HostFeatures

ROUTES = Routes()
API_VERSION = "1.45"
MIN_API_VERSION = "1.24"
DOCKER_VERSION = "26.1.5"
"""The release of Docker that has this API. Clients choose features by it."""
_PING_HEADERS = [
    ("content-type", "text/plain; charset=utf-8"),
    ("cache-control", "no-cache, no-store, must-revalidate"),
    ("pragma", "no-cache"),
    ("swarm", "inactive"),
]
_CGROUP_FEATURES = {
    "MemoryLimit": "memory",
    "CpuCfsPeriod": "cpu",
    "CpuCfsQuota": "cpu",
    "CPUShares": "cpu",
    "CPUSet": "cpuset",
    "PidsLimit": "pids",
}
"""The controller that each feature needs."""
_WITHOUT_CGROUPS = "WARNING: Running in rootless-mode without cgroups. 'sextant doctor' says how to enable them."
_USAGE_SECTIONS = {"image": "Images", "container": "Containers", "volume": "Volumes", "build-cache": "BuildCache"}


@ROUTES.on("HEAD", "/_ping")
@ROUTES.on("GET", "/_ping")
async def ping(call: Call) -> Reply:
    builder = ("builder-version", "2" if await call.engine.buildkit_programs.is_at_hand() else "1")
    return Response(200, [*_PING_HEADERS, builder], b"OK" if call.request.method == "GET" else b"")


@ROUTES.on("GET", "/version")
async def version(call: Call) -> Reply:
    host = call.engine.daemon.context.findings
    details = {
        "ApiVersion": API_VERSION,
        "MinAPIVersion": MIN_API_VERSION,
        "Os": "linux",
        "Arch": host_platform().architecture,
        "KernelVersion": platform.release(),
        "GitCommit": "",
        "GoVersion": "",
        "BuildTime": "",
    }
    components = [
        {"Name": "Engine", "Version": DOCKER_VERSION, "Details": details | {"Experimental": "false"}},
        {"Name": "Sextant", "Version": sextant.__version__},
        {"Name": host.oci_runtime, "Version": host.oci_runtime_version},
    ]
    return json_reply({"Platform": {"Name": "Sextant"}, "Components": components, "Version": DOCKER_VERSION, **details})


@ROUTES.on("GET", "/info")
async def information(call: Call) -> Reply:
    daemon = call.engine.daemon
    statuses = Counter(container.state.status for container in call.engine.store.all())
    engine = {
        "ID": str(uuid.uuid5(uuid.NAMESPACE_URL, f"unix://{daemon.node.name}{daemon.socket}")),
        "Name": daemon.node.name,
        "ServerVersion": DOCKER_VERSION,
        "Containers": statuses.total(),
        "ContainersRunning": statuses["running"],
        "ContainersPaused": statuses["paused"],
        "ContainersStopped": statuses.total() - statuses["running"] - statuses["paused"],
        "Images": call.engine.images.count(),
        "NEventsListener": len(daemon.events.listeners),
        "SystemTime": format_time(daemon.now()),
        "DockerRootDir": str(daemon.directory),
        "Runtimes": {name: {} for name in daemon.pods.containers.handlers},
        "DefaultRuntime": daemon.context.config.default_handler,
        "Plugins": {"Volume": ["local"], "Network": ["bridge", "host", "null"], "Log": ["json-file", "local"]},
        "LoggingDriver": "json-file",
        "IndexServerAddress": "https://index.docker.io/v1/",
        "RegistryConfig": {"InsecureRegistryCIDRs": ["127.0.0.0/8"], "IndexConfigs": {}},
        "Swarm": {"NodeID": "", "NodeAddr": "", "LocalNodeState": "inactive", "ControlAvailable": False, "Error": ""},
        "Labels": [],
        "Debug": False,
        "ExperimentalBuild": False,
        "LiveRestoreEnabled": True,
    }
    return json_reply(engine | _describe_machine(daemon.context.findings, cgroup_controllers(daemon)))


def _describe_machine(host: HostFeatures, controllers: set[str]) -> JSONObject:
    limits = host.clamps
    protections = {
        "name=apparmor": limits.has_apparmor,
        "name=seccomp,profile=builtin": limits.has_seccomp,
        "name=rootless": limits.is_rootless,
    }
    try:
        release = platform.freedesktop_os_release()
    except OSError:
        release = {}
    return {
        "OSType": "linux",
        "OperatingSystem": release.get("PRETTY_NAME", "Linux"),
        "OSVersion": release.get("VERSION_ID", ""),
        "KernelVersion": platform.release(),
        "Architecture": platform.machine(),
        "NCPU": len(os.sched_getaffinity(0)),
        "MemTotal": os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"),
        "Driver": "overlay2" if host.has_overlay else "vfs",
        "DriverStatus": [],
        "CgroupDriver": "cgroupfs" if limits.cgroup_version else "none",
        "CgroupVersion": str(limits.cgroup_version or ""),
        **{feature: controller in controllers for feature, controller in _CGROUP_FEATURES.items()},
        "SwapLimit": limits.has_swap_limit,
        "SecurityOptions": [name for name, is_on in protections.items() if is_on],
        "Warnings": [_WITHOUT_CGROUPS] if limits.is_rootless and not limits.cgroup_version else None,
    }


@ROUTES.on("GET", "/system/df")
async def disk_usage(call: Call) -> Reply:
    engine = call.engine
    measures: dict[str, Callable[[], Awaitable[list[JSONObject]]]] = {
        "image": engine.images.disk_usage,
        "container": engine.containers.disk_usage,
        "volume": engine.volumes.disk_usage,
        "build-cache": lambda: cache_usage(engine),
    }
    usage: JSONObject = dict.fromkeys(_USAGE_SECTIONS.values())
    for kind in call.query.get("type") or _USAGE_SECTIONS:
        if kind not in _USAGE_SECTIONS:
            raise InvalidParameterError(f"unknown object type: {kind}")
        usage[_USAGE_SECTIONS[kind]] = await measures[kind]()
    usage["LayersSize"] = engine.images.layers_size() if usage["Images"] else 0
    return json_reply(usage)


@ROUTES.on("GET", "/events")
async def events(call: Call) -> Reply:
    return stream_events(call, call.engine.daemon.events)


def stream_events(call: Call, source: Events) -> Reply:
    """Answer with the past and future events that the call selects."""
    daemon = call.engine.daemon
    since, until = parse_unix_time(call.text("since")), parse_events_end(call.text("until"))
    if until is not None and until < since:
        raise InvalidParameterError(
            f"`since` time ({call.text('since')}) cannot be after `until` time ({call.text('until')})"
        )
    filters = call.filters()

    def start(stream: BodyStream) -> None:
        def send(event: JSONObject) -> None:
            if is_selected(event, filters):
                stream.write(json_line(event))

        if call.text("since") or until:
            for event in source.recent:
                if since <= event["timeNano"] and (until is None or event["timeNano"] <= until):
                    send(event)
        if until is not None and until <= daemon.now():
            stream.close()
            return
        source.listeners.add(send)
        stream.on_closed(lambda: source.listeners.discard(send))
        if until:
            timer = call_later(daemon.clock, (until - daemon.now()) / SECOND, stream.close)

            def cancel_timer() -> None:
                timer.cancel()

            stream.on_closed(cancel_timer)

    return StreamingResponse(start, 200, [JSON_TYPE])
