"""The keys of the Compose Specification: how each is written, and what becomes of it.

``SERVICE_KEYS`` has one row for each key of a service, and is the only place that must know a new key. The loader reads
the row's shape. ``project.containers.model`` puts the value into the row's field of Docker's model, from which both
containers and workloads are made. The manual's list of ignored and refused keys is generated from the rows too.

Every command of Compose loads this module, so it imports nothing of the engine.
"""

from collections.abc import Callable
from dataclasses import replace
from operator import itemgetter
from typing import Any

from sextant._shared.foundation.formats.go.durations import parse_nanoseconds, parse_seconds
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.project.compose_file import syntax
from sextant._tools.project.compose_file.shapes import (
    Extension,
    Key,
    Keys,
    ListOf,
    Location,
    MapOf,
    Record,
    Scalar,
    Shape,
    Variable,
    record_of,
)

RESTART_POLICIES = ("no", "always", "on-failure", "unless-stopped")
_RESTART_SYNONYMS = {"none": "no", "false": "no", "any": "always"}
_RECURSION = {"disabled": "NonRecursive", "writable": "ReadOnlyNonRecursive", "readonly": "ReadOnlyForceRecursive"}
_NAME = r"[a-zA-Z0-9._-]+"


class _Command(Variable):
    """The shape of a ``command`` or an ``entrypoint``. Null stands for the image's own, and an empty list for none."""

    def expand(self, value: Any, at: Location) -> Any:
        if not isinstance(value, str):
            return _STRINGS.complete(_STRINGS.expand(value, at), at)
        words, rest = at.convert(self.parse, value)
        if rest:
            at.warn(f"as in Compose, no shell runs it, so {rest.strip()[:60]!r} is left out: use sh -c '...'")
        return words


class _Logging(Record):
    """The shape of a service's ``logging``. The options of one driver do not carry over to another."""

    def merge(self, base: Any, override: Any, at: Location) -> Any:
        drivers = {config["driver"] for config in (base, override) if config and "driver" in config}
        return override if len(drivers) > 1 else super().merge(base, override, at)


class _AddressPools(ListOf):
    """The shape of a network's address pools.

    A later file's list replaces the earlier, but inherits for the same subnet.
    """

    def merge(self, base: Any, override: Any, at: Location) -> Any:
        earlier = {pool.get("subnet"): pool for pool in base or () if pool}
        if override is None:
            return base
        return [pool and self.entry.merge(earlier.get(pool.get("subnet")), pool, at) for pool in override]


def _each(shape: Shape, keys: str) -> dict[str, Shape]:
    return dict.fromkeys(keys.split(), shape)


def _kept(shape: Scalar) -> Scalar:
    """Return a copy of a shape whose zero value stays in the model, since it differs from an absent one."""
    return replace(shape, omitted=())


def _choice(pattern: str) -> Scalar:
    return Scalar(syntax.matching(pattern))


def _one_source(*keys: str) -> Callable[[JSONObject], JSONObject]:
    def check(resource: JSONObject) -> JSONObject:
        if sum(key in resource for key in keys) > 1:
            raise ValueError(f"only one of {', '.join(keys)} may be set")
        return resource

    return check


def _finish_secret_mount(mount: JSONObject) -> JSONObject:
    return {"target": f"/run/secrets/{mount.get('source')}", **mount}


def _finish_build(build: JSONObject) -> JSONObject:
    _one_source("dockerfile", "dockerfile_inline")(build)
    return build if "dockerfile_inline" in build else {"dockerfile": "Dockerfile", **build}


def _finish_device_request(request: JSONObject) -> JSONObject:
    _one_source("count", "device_ids")(request)
    return request if "device_ids" in request else {"count": -1, **request}


def _finish_volume(volume: JSONObject) -> JSONObject:
    if volume.get("external") and (others := sorted(volume.keys() - {"name", "external"})):
        raise ValueError(f"an external volume cannot have {others[0]!r}")
    return volume


def _capitalized(limit: JSONObject) -> JSONObject:
    """Spell the keys of a block device's limit as Compose prints them."""
    return {key.capitalize(): value for key, value in limit.items()}


def _finish_mount(mount: JSONObject) -> JSONObject:
    if mount["type"] == "bind" and "source" not in mount:
        raise ValueError("a bind mount needs a 'source'")
    return mount


def _port_identity(port: JSONObject) -> tuple[Any, ...]:
    address = port.get("host_ip", "0.0.0.0")  # noqa: S104 - only compared
    return address, port.get("published"), port.get("target"), port.get("protocol")


def _nano_cpus(cpus: float) -> int:
    return round(cpus * 10**9)


def _shares(shares: int) -> int:
    """Clamp a CPU weight to the kernel's range, outside which runc starts no container on cgroup v1."""
    return min(max(shares, 2), 262_144) if shares > 0 else shares


def _rates(limits: list[JSONObject]) -> list[JSONObject]:
    return [{"Path": limit.get("Path", ""), "Rate": int(limit.get("Rate", 0))} for limit in limits]


def _ulimits(limits: JSONObject) -> list[JSONObject]:
    entries = []
    for name, value in limits.items():
        if isinstance(value, dict):
            entries.append({"Name": name, "Soft": value.get("soft", 0), "Hard": value.get("hard", 0)})
        else:
            entries.append({"Name": name, "Soft": value, "Hard": value})
    return entries


def _devices(devices: list[JSONObject]) -> list[JSONObject]:
    return [
        {
            "PathOnHost": device["source"],
            "PathInContainer": device.get("target", device["source"]),
            "CgroupPermissions": device.get("permissions", "rwm"),
        }
        for device in devices
    ]


def _hosts(entries: list[str]) -> list[str]:
    return [entry.replace("=", ":", 1) for entry in entries]


def _restart_policy(text: str) -> JSONObject:
    """Read ``always`` or ``on-failure:3``. Any other text becomes the policy's name, which the backends refuse."""
    name, _, limit = text.partition(":")
    name = _RESTART_SYNONYMS.get(name, name)
    is_known = not name or name in RESTART_POLICIES
    has_valid_limit = not limit or limit.isdecimal()
    if is_known and has_valid_limit:
        return {"Name": name, "MaximumRetryCount": int(limit[:9] or 0)}
    return {"Name": text, "MaximumRetryCount": 0}


def _tmpfs_options(entries: list[str]) -> dict[str, str]:
    parts = (entry.partition(":") for entry in entries)
    return {target: options for target, _, options in parts}


def _recursion(mode: str) -> JSONObject:
    return {_RECURSION[mode]: True} if mode in _RECURSION else {}


_STRING = Scalar(syntax.string)
_TEXT = Scalar(syntax.text)
_BOOLEAN = Scalar(syntax.boolean)
_INTEGER = Scalar(syntax.integer)
_COUNT = Scalar(syntax.count)
_NUMBER = Scalar(syntax.number)
_BYTES = Scalar(syntax.byte_size, omitted=("0",))
_DURATION = Scalar(syntax.duration, omitted=("0s",))
_COMMAND = _Command(syntax.split_command, omitted=())
_STRINGS = ListOf(_STRING)
_SET = ListOf(_TEXT, identity=str)
_STRING_OR_SET = ListOf(_STRING, identity=str, short=syntax.as_list)
_VARIABLES = MapOf(Variable(syntax.text), short=syntax.variable_assignment)
_LABELS = MapOf(Variable(syntax.text, null=""), short=syntax.assignment)
_OPTIONS = MapOf(Variable(syntax.text, null=""))
_EXTRA_HOSTS = ListOf(_STRING, identity=str, short=syntax.assignments, spread=syntax.extra_hosts, is_sorted=True)
_ULIMITS = MapOf(Scalar(syntax.ulimit))

_DEVICE_REQUEST = Record(
    {
        **_each(_STRINGS, "capabilities device_ids"),
        "count": Scalar(lambda count: -1 if str(count).lower() == "all" else syntax.integer(count)),
        "driver": _STRING,
        "options": _LABELS,
    },
    finish=_finish_device_request,
)
_UPDATE = Record(
    {
        **_each(_DURATION, "delay monitor"),
        "parallelism": _kept(_COUNT),
        "failure_action": _STRING,
        "max_failure_ratio": _NUMBER,
        "order": _choice("start-first|stop-first"),
    }
)
_PLACEMENT = Record(
    {"constraints": _STRINGS, "preferences": ListOf(Record({"spread": _STRING})), "max_replicas_per_node": _COUNT}
)
_GENERIC_RESOURCES = ListOf(Record({"discrete_resource_spec": Record({"kind": _STRING, "value": _INTEGER})}))
_HOOK = Record(
    {
        **_each(_STRING, "user working_dir image"),
        **_each(_BOOLEAN, "privileged per_replica"),
        "command": _COMMAND,
        "environment": _VARIABLES,
    },
    defaults={"command": None},
)
_WATCH_RULE = Record(
    {
        **_each(_STRING, "path target"),
        **_each(_STRING_OR_SET, "ignore include"),
        "action": _choice(r"rebuild|sync|restart|sync\+restart|sync\+exec"),
        "exec": _HOOK,
        "initial_sync": _BOOLEAN,
    },
    required=("path", "action"),
    defaults={"exec": {}},
)
_DEPENDENCY = Record(
    {
        "condition": _choice("service_started|service_healthy|service_completed_successfully"),
        "restart": _BOOLEAN,
        "required": _kept(_BOOLEAN),
    },
    required=("condition",),
    defaults={"required": True},
)
_DEPENDENCIES = MapOf(
    _DEPENDENCY, lambda name: (syntax.string(name), {"condition": "service_started", "required": True})
)
_ENV_FILE = Record(
    {"path": _kept(_STRING), "format": _choice("raw"), "required": _kept(_BOOLEAN)},
    short=syntax.keyed("path"),
    required=("path",),
    defaults={"required": True},
)
_EXTENDS = Record(_each(_STRING, "service file"), short=syntax.keyed("service"), required=("service",))
_DEVICES = ListOf(
    Record(_each(_STRING, "source target permissions"), short=syntax.device, required=("source",)),
    identity=lambda device: device.get("target"),
)
_RATES = ListOf(Record({"path": _STRING, "rate": _BYTES}, finish=_capitalized))
_WEIGHTS = ListOf(Record({"path": _STRING, "weight": _COUNT}, finish=_capitalized))
_SERVERS = replace(_STRING_OR_SET, spread=lambda server: [server] if server else [])
_SSH_KEYS = ListOf(_STRING, identity=lambda key: key.partition("=")[0], short=syntax.assignments)
_PULL_POLICY = _choice("always|never|build|if_not_present|missing|refresh|daily|weekly|every_[0-9wdhms]+")
_MODELS = MapOf(
    Record(_each(_STRING, "endpoint_var model_var"), is_nullable=True), lambda name: (syntax.string(name), None)
)
_PROVIDER = Record({"type": _STRING, "options": MapOf(ListOf(_TEXT, short=syntax.as_list))})

LOADER = "the loader"
"""It has applied the key when it returns the project."""
NOBODY = "nobody, as in Docker"
"""The key only informs, or concerns another platform."""
_COMMANDS = "the commands"
_BUILDER = "the builder"
_CONTAINERS = "compose.configs"

_ALONE = "a container is alone in its pod's cgroup"
_NO_REAL_TIME = "pods get no real-time budget"
_NOT_BUILT = "the builder lacks it"
_WINDOWS = "only Windows has it"
_SWARM = "only Swarm reads it"
_NO_GPUS = "GPUs are not passed on, except as `devices`"
_NO_PLUGINS = "Docker's plugins are not run"
_NEWER_ENGINE = "it needs the API of Docker 28"
ONLY_BRIDGES = "each network is a bridge with one IPv4 subnet"

PORT_KEYS: Keys = {
    "target": Key(_COUNT, "Port"),
    "protocol": Key(_STRING, "Protocol"),
    "host_ip": Key(Scalar(syntax.ip_address), "HostIp"),
    "published": Key(_TEXT, "HostPort"),
    "app_protocol": Key(_STRING, read_by=NOBODY),
    "mode": Key(_STRING, read_by=NOBODY),
    "name": Key(_STRING, read_by=NOBODY),
}
_PORT = record_of(PORT_KEYS, {"": Record(required=("target",), defaults={"mode": "ingress", "protocol": "tcp"})})
_PORTS = ListOf(_PORT, identity=_port_identity, spread=syntax.ports)

MOUNT_KEYS: Keys = {
    "type": Key(_choice("bind|volume|tmpfs|cluster|npipe|image"), "Type"),
    "source": Key(_STRING, "Source"),
    "target": Key(_kept(Scalar(syntax.container_path)), "Target"),
    "read_only": Key(_BOOLEAN, "ReadOnly"),
    "bind.recursive": Key(_choice("enabled|disabled|writable|readonly"), "BindOptions", _recursion),
    "bind.propagation": Key(_STRING, "BindOptions.Propagation"),
    "bind.create_host_path": Key(Scalar(syntax.boolean, omitted=(True,)), "BindOptions.CreateMountpoint"),
    "bind.selinux": Key(_choice("z|Z"), "Relabel"),
    "volume.labels": Key(_LABELS, "VolumeOptions.Labels", is_hint=True),
    "volume.nocopy": Key(_BOOLEAN, "VolumeOptions.NoCopy"),
    "volume.subpath": Key(_STRING, "VolumeOptions.Subpath"),
    "tmpfs.mode": Key(_COUNT, "TmpfsOptions.Mode"),
    "tmpfs.size": Key(_BYTES, "TmpfsOptions.SizeBytes", int),
    "image.subpath": Key(_STRING, "ImageOptions.Subpath"),
    "consistency": Key(_STRING, read_by=NOBODY),
}
_MOUNT = record_of(
    MOUNT_KEYS, {"": Record(short=syntax.volume_mount, required=("type", "target"), finish=_finish_mount)}
)

FILE_KEYS: Keys = {
    "source": Key(_STRING, "Name"),
    "target": Key(_STRING, "Target"),
    "uid": Key(_STRING, "UID"),
    "gid": Key(_STRING, "GID"),
    "mode": Key(Scalar(syntax.file_mode), "Mode", lambda mode: int(mode, 8)),
}
_FILE_MOUNT = record_of(FILE_KEYS, {"": Record(short=syntax.keyed("source"), required=("source",))})
_CONFIG_MOUNTS = ListOf(_FILE_MOUNT, identity=lambda mount: mount.get("target") or f"/{mount.get('source')}")
_SECRET_MOUNTS = ListOf(replace(_FILE_MOUNT, finish=_finish_secret_mount), identity=itemgetter("target"))

ENDPOINT_KEYS: Keys = {
    "aliases": Key(_SET, "Aliases"),
    "driver_opts": Key(_OPTIONS, "DriverOpts"),
    "ipv4_address": Key(_STRING, "IPAMConfig.IPv4Address"),
    "link_local_ips": Key(_SET, "IPAMConfig.LinkLocalIPs"),
    "mac_address": Key(_STRING, "MacAddress"),
    "priority": Key(_INTEGER, read_by=_CONTAINERS, is_hint=True),
    "gw_priority": Key(_INTEGER, refused=_NEWER_ENGINE),
    "interface_name": Key(_STRING, refused=_NEWER_ENGINE),
    "ipv6_address": Key(_STRING, refused=ONLY_BRIDGES),
}
_ENDPOINTS = MapOf(record_of(ENDPOINT_KEYS, {"": Record(is_nullable=True)}), lambda name: (syntax.string(name), None))

SERVICE_KEYS: Keys = {
    # The process
    "annotations": Key(_LABELS, "HostConfig.Annotations", is_hint=True),
    "command": Key(_COMMAND, "Config.Cmd"),
    "entrypoint": Key(_COMMAND, "Config.Entrypoint"),
    "environment": Key(_VARIABLES, "Config.Env"),
    "init": Key(_kept(_BOOLEAN), "HostConfig.Init"),
    "labels": Key(_LABELS, "Config.Labels", is_hint=True),
    "logging.driver": Key(_STRING, "HostConfig.LogConfig.Type"),
    "logging.options": Key(_OPTIONS, "HostConfig.LogConfig.Config", is_hint=True),
    "stdin_open": Key(_BOOLEAN, "Config.OpenStdin"),
    "tty": Key(_BOOLEAN, "Config.Tty"),
    "working_dir": Key(_STRING, "Config.WorkingDir"),
    # Its health, end and restarts
    "healthcheck.test": Key(Scalar(syntax.health_test, omitted=([],)), "Config.Healthcheck.Test"),
    "healthcheck.disable": Key(_BOOLEAN, "Config.Healthcheck.Test", lambda _: ["NONE"]),
    "healthcheck.interval": Key(_kept(_DURATION), "Config.Healthcheck.Interval", parse_nanoseconds),
    "healthcheck.retries": Key(_kept(_COUNT), "Config.Healthcheck.Retries"),
    "healthcheck.start_interval": Key(_kept(_DURATION), "Config.Healthcheck.StartInterval", parse_nanoseconds),
    "healthcheck.start_period": Key(_kept(_DURATION), "Config.Healthcheck.StartPeriod", parse_nanoseconds),
    "healthcheck.timeout": Key(_kept(_DURATION), "Config.Healthcheck.Timeout", parse_nanoseconds),
    "restart": Key(_STRING, "HostConfig.RestartPolicy", _restart_policy),
    "deploy.restart_policy.condition": Key(_STRING, "HostConfig.RestartPolicy", _restart_policy),
    "deploy.restart_policy.max_attempts": Key(_kept(_COUNT), "HostConfig.RestartPolicy.MaximumRetryCount"),
    "stop_grace_period": Key(_kept(_DURATION), "Config.StopTimeout", parse_seconds),
    "stop_signal": Key(_STRING, "Config.StopSignal"),
    # Its limits
    "blkio_config.device_read_bps": Key(_RATES, "HostConfig.BlkioDeviceReadBps", _rates),
    "blkio_config.device_read_iops": Key(_RATES, "HostConfig.BlkioDeviceReadIOps", _rates),
    "blkio_config.device_write_bps": Key(_RATES, "HostConfig.BlkioDeviceWriteBps", _rates),
    "blkio_config.device_write_iops": Key(_RATES, "HostConfig.BlkioDeviceWriteIOps", _rates),
    "cpu_period": Key(_INTEGER, "HostConfig.CpuPeriod"),
    "cpu_quota": Key(_INTEGER, "HostConfig.CpuQuota"),
    "cpu_shares": Key(_INTEGER, "HostConfig.CpuShares", _shares, is_hint=True),
    "cpus": Key(_NUMBER, "HostConfig.NanoCpus", _nano_cpus),
    "deploy.resources.limits.cpus": Key(_NUMBER, "HostConfig.NanoCpus", _nano_cpus),
    "cpuset": Key(_STRING, "HostConfig.CpusetCpus"),
    "mem_limit": Key(_BYTES, "HostConfig.Memory", int),
    "deploy.resources.limits.memory": Key(_BYTES, "HostConfig.Memory", int),
    "mem_reservation": Key(_BYTES, "HostConfig.MemoryReservation", int),
    "deploy.resources.reservations.memory": Key(_BYTES, "HostConfig.MemoryReservation", int),
    "mem_swappiness": Key(_BYTES, "HostConfig.MemorySwappiness", int, is_hint=True),
    "memswap_limit": Key(_BYTES, "HostConfig.MemorySwap", int, is_hint=True),
    "oom_kill_disable": Key(_BOOLEAN, "HostConfig.OomKillDisable"),
    "oom_score_adj": Key(_INTEGER, "HostConfig.OomScoreAdj", is_hint=True),
    "pids_limit": Key(_INTEGER, "HostConfig.PidsLimit"),
    "deploy.resources.limits.pids": Key(_INTEGER, "HostConfig.PidsLimit"),
    "ulimits": Key(_ULIMITS, "HostConfig.Ulimits", _ulimits),
    # Its user, privileges and namespaces
    "cap_add": Key(_SET, "HostConfig.CapAdd"),
    "cap_drop": Key(_SET, "HostConfig.CapDrop"),
    "cgroup": Key(_choice("host|private"), "HostConfig.CgroupnsMode"),
    "device_cgroup_rules": Key(_SET, "HostConfig.DeviceCgroupRules"),
    "devices": Key(_DEVICES, "HostConfig.Devices", _devices),
    "group_add": Key(_SET, "HostConfig.GroupAdd"),
    "ipc": Key(_STRING, "HostConfig.IpcMode"),
    "pid": Key(_STRING, "HostConfig.PidMode"),
    "privileged": Key(_BOOLEAN, "HostConfig.Privileged"),
    "security_opt": Key(_SET, "HostConfig.SecurityOpt"),
    "sysctls": Key(_LABELS, "HostConfig.Sysctls"),
    "user": Key(_STRING, "Config.User"),
    "userns_mode": Key(_STRING, "HostConfig.UsernsMode"),
    "uts": Key(_STRING, "HostConfig.UTSMode"),
    # Its network
    "dns": Key(_SERVERS, "HostConfig.Dns"),
    "dns_opt": Key(_SET, "HostConfig.DnsOptions"),
    "dns_search": Key(_STRING_OR_SET, "HostConfig.DnsSearch"),
    "domainname": Key(_STRING, "Config.Domainname"),
    "expose": Key(_SET, "Config.ExposedPorts"),
    "external_links": Key(_SET, read_by=_CONTAINERS),
    "extra_hosts": Key(_EXTRA_HOSTS, "HostConfig.ExtraHosts", _hosts),
    "hostname": Key(_STRING, "Config.Hostname"),
    "links": Key(_SET, "HostConfig.Links"),
    "mac_address": Key(_STRING, "Config.MacAddress"),
    "network_mode": Key(_STRING, "HostConfig.NetworkMode"),
    "networks": Key(_ENDPOINTS, "NetworkingConfig.EndpointsConfig", entries=ENDPOINT_KEYS),
    "ports": Key(_PORTS, "HostConfig.PortBindings", entries=PORT_KEYS),
    # Its files
    "configs": Key(_CONFIG_MOUNTS, "Configs", entries=FILE_KEYS),
    "read_only": Key(_BOOLEAN, "HostConfig.ReadonlyRootfs"),
    "secrets": Key(_SECRET_MOUNTS, "Secrets", entries=FILE_KEYS),
    "shm_size": Key(_BYTES, "HostConfig.ShmSize", int),
    "tmpfs": Key(_STRING_OR_SET, "HostConfig.Tmpfs", _tmpfs_options),
    "use_api_socket": Key(_BOOLEAN, read_by=_CONTAINERS),
    "volumes": Key(ListOf(_MOUNT, identity=itemgetter("target")), "HostConfig.Mounts", entries=MOUNT_KEYS),
    "volumes_from": Key(_SET, "HostConfig.VolumesFrom"),
    # How the service is put together
    "env_file": Key(ListOf(_ENV_FILE, identity=itemgetter("path"), short=syntax.as_list), read_by=LOADER),
    "extends": Key(_EXTENDS, read_by=LOADER),
    "label_file": Key(_STRING_OR_SET, read_by=LOADER),
    "profiles": Key(_SET, read_by=LOADER),
    # How its containers are made and started
    "attach": Key(_kept(_BOOLEAN), read_by=_COMMANDS, is_hint=True),
    "container_name": Key(_STRING, read_by=_COMMANDS),
    "depends_on": Key(_DEPENDENCIES, read_by=_COMMANDS),
    "deploy.replicas": Key(_kept(_COUNT), read_by=_COMMANDS),
    "develop.watch": Key(ListOf(_WATCH_RULE), read_by=_COMMANDS, is_hint=True),
    "image": Key(_STRING, read_by=_COMMANDS),
    "post_start": Key(ListOf(_HOOK), read_by=_CONTAINERS),
    "pre_start": Key(ListOf(_HOOK), read_by=_CONTAINERS),
    "pre_stop": Key(ListOf(_HOOK), read_by=_CONTAINERS),
    "pull_policy": Key(_PULL_POLICY, read_by=_COMMANDS),
    "pull_refresh_after": Key(_STRING, read_by=_COMMANDS, is_hint=True),
    "scale": Key(_kept(_COUNT), read_by=_COMMANDS),
    # Its build
    "build.additional_contexts": Key(_LABELS, read_by=_BUILDER, is_hint=True),
    "build.args": Key(_VARIABLES, read_by=_BUILDER),
    "build.context": Key(_STRING, read_by=_BUILDER),
    "build.dockerfile": Key(_STRING, read_by=_BUILDER),
    "build.dockerfile_inline": Key(_STRING, read_by=_BUILDER),
    "build.extra_hosts": Key(_EXTRA_HOSTS, read_by=_BUILDER),
    "build.labels": Key(_LABELS, read_by=_BUILDER, is_hint=True),
    "build.network": Key(_STRING, read_by=_BUILDER),
    "build.no_cache": Key(_BOOLEAN, read_by=_BUILDER, is_hint=True),
    "build.pull": Key(_BOOLEAN, read_by=_BUILDER, is_hint=True),
    "build.secrets": Key(ListOf(_FILE_MOUNT), read_by=_BUILDER),
    "build.shm_size": Key(_BYTES, read_by=_BUILDER, is_hint=True),
    "build.ssh": Key(_SSH_KEYS, read_by=_BUILDER),
    "build.tags": Key(_SET, read_by=_BUILDER, is_hint=True),
    "build.target": Key(_STRING, read_by=_BUILDER),
    # What is ignored or refused, by reason
    "blkio_config.weight": Key(_COUNT, ignored=_ALONE),
    "blkio_config.weight_device": Key(_WEIGHTS, ignored=_ALONE),
    "cgroup_parent": Key(_STRING, refused=_ALONE),
    "cpu_rt_period": Key(_INTEGER, refused=_NO_REAL_TIME),
    "cpu_rt_runtime": Key(_INTEGER, refused=_NO_REAL_TIME),
    "build.cache_from": Key(_STRINGS, ignored=_NOT_BUILT),
    "build.cache_to": Key(_STRINGS, ignored=_NOT_BUILT),
    "build.entitlements": Key(_STRINGS, refused=_NOT_BUILT),
    "build.no_cache_filter": Key(_STRING_OR_SET, refused=_NOT_BUILT),
    "build.platforms": Key(_STRINGS, refused=_NOT_BUILT),
    "build.privileged": Key(_BOOLEAN, refused=_NOT_BUILT),
    "build.provenance": Key(_TEXT, refused=_NOT_BUILT),
    "build.sbom": Key(_TEXT, refused=_NOT_BUILT),
    "build.ulimits": Key(_ULIMITS, refused=_NOT_BUILT),
    "build.isolation": Key(_STRING, ignored=_WINDOWS),
    "cpu_count": Key(_INTEGER, ignored=_WINDOWS),
    "cpu_percent": Key(_NUMBER, ignored=_WINDOWS),
    "credential_spec": Key(Record(_each(_STRING, "config file registry")), ignored=_WINDOWS),
    "isolation": Key(_STRING, ignored=_WINDOWS),
    "deploy.endpoint_mode": Key(_STRING, ignored=_SWARM),
    "deploy.labels": Key(_LABELS, ignored=_SWARM),
    "deploy.mode": Key(_STRING, ignored=_SWARM),
    "deploy.placement": Key(_PLACEMENT, ignored=_SWARM),
    "deploy.rollback_config": Key(_UPDATE, ignored=_SWARM),
    "deploy.resources.reservations.cpus": Key(_NUMBER, ignored=_SWARM),
    "deploy.resources.reservations.generic_resources": Key(_GENERIC_RESOURCES, ignored=_SWARM),
    "deploy.restart_policy.delay": Key(_kept(_DURATION), ignored=_SWARM),
    "deploy.restart_policy.window": Key(_kept(_DURATION), ignored=_SWARM),
    "deploy.update_config": Key(_UPDATE, ignored=_SWARM),
    "deploy.resources.reservations.devices": Key(
        ListOf(replace(_DEVICE_REQUEST, required=("capabilities",))), refused=_NO_GPUS
    ),
    "gpus": Key(ListOf(_DEVICE_REQUEST, short=lambda gpus: [{}] if gpus == "all" else gpus), refused=_NO_GPUS),
    "models": Key(_MODELS, refused=_NO_PLUGINS),
    "provider": Key(_PROVIDER, refused=_NO_PLUGINS),
    "platform": Key(_STRING, refused="images run on this machine's platform"),
    "runtime": Key(_STRING, refused="the node chooses the OCI runtime"),
    "storage_opt": Key(_OPTIONS, refused="writable layers have no quota"),
}
SERVICE = record_of(
    SERVICE_KEYS,
    {
        "": Record(defaults={"command": None, "entrypoint": None}),
        "build": Record(short=syntax.keyed("context"), finish=_finish_build),
        "deploy": Record(defaults={"resources": {}, "placement": {}}, is_nullable=True),
        "develop": Record(is_nullable=True),
        "logging": _Logging(),
    },
)

POOL_KEYS: Keys = {
    "aux_addresses": Key(_OPTIONS, "AuxiliaryAddresses"),
    "gateway": Key(_STRING, "Gateway"),
    "ip_range": Key(_STRING, "IPRange"),
    "subnet": Key(_STRING, "Subnet"),
}
NETWORK_KEYS: Keys = {
    "name": Key(_STRING, "Name"),
    "attachable": Key(_BOOLEAN, "Attachable", is_hint=True),
    "driver_opts": Key(_OPTIONS, "Options"),
    "internal": Key(_BOOLEAN, "Internal"),
    "labels": Key(_LABELS, "Labels", is_hint=True),
    "external": Key(_BOOLEAN, read_by=_COMMANDS),
    "ipam.config": Key(_AddressPools(record_of(POOL_KEYS)), read_by=_CONTAINERS),
    "driver": Key(_STRING, refused=ONLY_BRIDGES),
    "enable_ipv4": Key(_kept(_BOOLEAN), refused=ONLY_BRIDGES),
    "enable_ipv6": Key(_kept(_BOOLEAN), refused=ONLY_BRIDGES),
    "ipam.driver": Key(_STRING, refused=ONLY_BRIDGES),
    "ipam.options": Key(_OPTIONS, refused=ONLY_BRIDGES),
}
_NETWORK = record_of(NETWORK_KEYS, {"": Record(short=syntax.external_resource, is_nullable=True)})
_RESOURCE = {"name": _STRING, "external": _BOOLEAN, "labels": _LABELS, "driver": _STRING, "driver_opts": _OPTIONS}
_VOLUME = Record(_RESOURCE, short=syntax.external_resource, finish=_finish_volume, is_nullable=True)
_SECRET = Record(
    {**_RESOURCE, **_each(_STRING, "file environment template_driver")},
    short=syntax.external_resource,
    finish=_one_source("file", "environment", "content"),
)
_CONFIG = replace(_SECRET, fields={**_SECRET.fields, "content": _kept(_STRING)})
_MODEL = Record({**_each(_STRING, "name model"), "context_size": _INTEGER, "runtime_flags": _STRINGS})
_INCLUDE = Record(
    {**_each(_STRING_OR_SET, "path env_file"), "project_directory": _STRING},
    short=syntax.keyed("path"),
    required=("path",),
)

PROJECT = Record(
    {
        "name": _STRING,
        "version": _TEXT,
        "include": ListOf(_INCLUDE),
        "services": MapOf(SERVICE, key_pattern=_NAME),
        "networks": MapOf(_NETWORK),
        "volumes": MapOf(_VOLUME, key_pattern=_NAME),
        "secrets": MapOf(_SECRET, key_pattern=_NAME),
        "configs": MapOf(_CONFIG, key_pattern=_NAME),
        "models": MapOf(_MODEL),
        "x-sextant": Extension(),
    }
)
