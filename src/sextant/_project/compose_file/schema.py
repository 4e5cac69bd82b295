"""The attributes of the Compose Specification, as a table of shapes."""

from collections.abc import Callable
from dataclasses import replace
from operator import itemgetter
from typing import Any

from sextant._project.compose_file import syntax
from sextant._project.compose_file.shapes import Extension, ListOf, Location, MapOf, Record, Scalar, Shape, Variable
from sextant.foundation.jsonio import JSONObject

_NAME = r"[a-zA-Z0-9._-]+"


class _Command(Variable):
    """A command. Null stands for the image's own, and an empty list for none."""

    def expand(self, value: Any, at: Location) -> Any:
        if not isinstance(value, str):
            return _STRINGS.complete(_STRINGS.expand(value, at), at)
        words, rest = at.convert(self.parse, value)
        if rest:
            at.warn(f"as in Compose, no shell runs it, so {rest.strip()[:60]!r} is left out: use sh -c '...'")
        return words


class _Logging(Record):
    """A logging configuration. The options of one driver do not carry over to another."""

    def merge(self, base: Any, override: Any, at: Location) -> Any:
        drivers = {config["driver"] for config in (base, override) if config and "driver" in config}
        return override if len(drivers) > 1 else super().merge(base, override, at)


class _AddressPools(ListOf):
    """A network's address pools. A later file's list replaces the earlier, but inherits for the same subnet."""

    def merge(self, base: Any, override: Any, at: Location) -> Any:
        earlier = {pool.get("subnet"): pool for pool in base or () if pool}
        if override is None:
            return base
        return [pool and self.entry.merge(earlier.get(pool.get("subnet")), pool, at) for pool in override]


def _each(shape: Shape, keys: str) -> dict[str, Shape]:
    return dict.fromkeys(keys.split(), shape)


def _kept(shape: Scalar) -> Scalar:
    """Return a shape whose zero differs from its absence, and so stays in the model."""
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
_FILE_MOUNT = Record(
    {**_each(_STRING, "source target uid gid"), "mode": Scalar(syntax.file_mode)},
    short=syntax.keyed("source"),
    required=("source",),
)

_BUILD = Record(
    {
        **_each(_STRING, "context dockerfile dockerfile_inline network target isolation"),
        **_each(_STRINGS, "entitlements cache_from cache_to platforms"),
        **_each(_BOOLEAN, "no_cache pull privileged"),
        **_each(_TEXT, "provenance sbom"),
        **_each(_LABELS, "labels additional_contexts"),
        "args": _VARIABLES,
        "ssh": ListOf(_STRING, identity=lambda key: key.partition("=")[0], short=syntax.assignments),
        "no_cache_filter": _STRING_OR_SET,
        "shm_size": _BYTES,
        "extra_hosts": _EXTRA_HOSTS,
        "secrets": ListOf(_FILE_MOUNT),
        "tags": _SET,
        "ulimits": _ULIMITS,
    },
    short=syntax.keyed("context"),
    finish=_finish_build,
)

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
_RESERVATIONS = Record(
    {
        "cpus": _NUMBER,
        "memory": _BYTES,
        "devices": ListOf(replace(_DEVICE_REQUEST, required=("capabilities",))),
        "generic_resources": ListOf(Record({"discrete_resource_spec": Record({"kind": _STRING, "value": _INTEGER})})),
    }
)
_DEPLOY = Record(
    {
        **_each(_STRING, "mode endpoint_mode"),
        **_each(_UPDATE, "update_config rollback_config"),
        "replicas": _kept(_COUNT),
        "labels": _LABELS,
        "resources": Record(
            {"limits": Record({"cpus": _NUMBER, "memory": _BYTES, "pids": _INTEGER}), "reservations": _RESERVATIONS}
        ),
        "restart_policy": Record(
            {"condition": _STRING, "max_attempts": _kept(_COUNT), **_each(_kept(_DURATION), "delay window")}
        ),
        "placement": Record(
            {
                "constraints": _STRINGS,
                "preferences": ListOf(Record({"spread": _STRING})),
                "max_replicas_per_node": _COUNT,
            }
        ),
    },
    defaults={"resources": {}, "placement": {}},
    is_nullable=True,
)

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
_HEALTHCHECK = Record(
    {
        **_each(_kept(_DURATION), "interval timeout start_period start_interval"),
        "test": Scalar(syntax.health_test, omitted=([],)),
        "retries": _kept(_COUNT),
        "disable": _BOOLEAN,
    }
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
_PORT = Record(
    {
        **_each(_STRING, "name mode protocol app_protocol"),
        "host_ip": Scalar(syntax.ip_address),
        "target": _COUNT,
        "published": _TEXT,
    },
    required=("target",),
    defaults={"mode": "ingress", "protocol": "tcp"},
)
_MOUNT = Record(
    {
        **_each(_STRING, "source consistency"),
        "type": _choice("bind|volume|tmpfs|cluster|npipe|image"),
        "target": _kept(Scalar(syntax.container_path)),
        "read_only": _BOOLEAN,
        "bind": Record(
            {
                "propagation": _STRING,
                "create_host_path": Scalar(syntax.boolean, omitted=(True,)),
                "recursive": _choice("enabled|disabled|writable|readonly"),
                "selinux": _choice("z|Z"),
            }
        ),
        "volume": Record({"labels": _LABELS, "nocopy": _BOOLEAN, "subpath": _STRING}),
        "tmpfs": Record({"size": _BYTES, "mode": _COUNT}),
        "image": Record({"subpath": _STRING}),
    },
    short=syntax.volume_mount,
    required=("type", "target"),
    finish=_finish_mount,
)
_ATTACHMENT = Record(
    {
        **_each(_STRING, "interface_name ipv4_address ipv6_address mac_address"),
        **_each(_SET, "aliases link_local_ips"),
        **_each(_INTEGER, "priority gw_priority"),
        "driver_opts": _OPTIONS,
    },
    is_nullable=True,
)
_ENV_FILE = Record(
    {"path": _kept(_STRING), "format": _choice("raw"), "required": _kept(_BOOLEAN)},
    short=syntax.keyed("path"),
    required=("path",),
    defaults={"required": True},
)
_BLOCK_IO = Record(
    {
        **_each(
            ListOf(Record({"path": _STRING, "rate": _BYTES}, finish=_capitalized)),
            "device_read_bps device_read_iops device_write_bps device_write_iops",
        ),
        "weight": _COUNT,
        "weight_device": ListOf(Record({"path": _STRING, "weight": _COUNT}, finish=_capitalized)),
    }
)

SERVICE = Record(
    {
        **_each(_STRING, "cgroup_parent container_name cpuset domainname hostname image ipc isolation mac_address"),
        **_each(_STRING, "network_mode pid platform pull_refresh_after restart runtime stop_signal user userns_mode"),
        **_each(_STRING, "uts working_dir"),
        **_each(_BOOLEAN, "oom_kill_disable privileged read_only stdin_open tty use_api_socket"),
        **_each(_kept(_BOOLEAN), "attach init"),
        **_each(_INTEGER, "cpu_count cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares oom_score_adj"),
        **_each(_NUMBER, "cpu_percent cpus"),
        **_each(_BYTES, "mem_limit mem_reservation mem_swappiness memswap_limit shm_size"),
        **_each(_SET, "cap_add cap_drop device_cgroup_rules dns_opt expose external_links group_add links profiles"),
        **_each(_SET, "security_opt volumes_from"),
        **_each(_STRING_OR_SET, "dns_search label_file tmpfs"),
        **_each(_LABELS, "annotations labels sysctls"),
        **_each(_COMMAND, "command entrypoint"),
        **_each(ListOf(_HOOK), "pre_start post_start pre_stop"),
        "blkio_config": _BLOCK_IO,
        "build": _BUILD,
        "cgroup": _choice("host|private"),
        "configs": ListOf(_FILE_MOUNT, identity=lambda mount: mount.get("target") or f"/{mount.get('source')}"),
        "credential_spec": Record(_each(_STRING, "config file registry")),
        "depends_on": MapOf(
            _DEPENDENCY, lambda name: (syntax.string(name), {"condition": "service_started", "required": True})
        ),
        "deploy": _DEPLOY,
        "develop": Record({"watch": ListOf(_WATCH_RULE)}, is_nullable=True),
        "devices": ListOf(
            Record(_each(_STRING, "source target permissions"), short=syntax.device, required=("source",)),
            identity=lambda device: device.get("target"),
        ),
        "dns": replace(_STRING_OR_SET, spread=lambda server: [server] if server else []),
        "env_file": ListOf(_ENV_FILE, identity=itemgetter("path"), short=syntax.as_list),
        "environment": _VARIABLES,
        "extends": Record(_each(_STRING, "service file"), short=syntax.keyed("service"), required=("service",)),
        "extra_hosts": _EXTRA_HOSTS,
        "gpus": ListOf(_DEVICE_REQUEST, short=lambda gpus: [{}] if gpus == "all" else gpus),
        "healthcheck": _HEALTHCHECK,
        "logging": _Logging({"driver": _STRING, "options": _OPTIONS}),
        "models": MapOf(
            Record(_each(_STRING, "endpoint_var model_var"), is_nullable=True), lambda name: (syntax.string(name), None)
        ),
        "networks": MapOf(_ATTACHMENT, lambda name: (syntax.string(name), None)),
        "pids_limit": _INTEGER,
        "ports": ListOf(
            _PORT,
            identity=lambda port: (port.get("host_ip", "0.0.0.0"), *map(port.get, ("published", "target", "protocol"))),  # noqa: S104 - only compared
            spread=syntax.ports,
        ),
        "provider": Record({"type": _STRING, "options": MapOf(ListOf(_TEXT, short=syntax.as_list))}),
        "pull_policy": _choice("always|never|build|if_not_present|missing|refresh|daily|weekly|every_[0-9wdhms]+"),
        "scale": _kept(_COUNT),
        "secrets": ListOf(replace(_FILE_MOUNT, finish=_finish_secret_mount), identity=itemgetter("target")),
        "stop_grace_period": _kept(_DURATION),
        "storage_opt": _OPTIONS,
        "ulimits": _ULIMITS,
        "volumes": ListOf(_MOUNT, identity=itemgetter("target")),
    },
    defaults={"command": None, "entrypoint": None},
)

_RESOURCE = {"name": _STRING, "external": _BOOLEAN, "labels": _LABELS, "driver": _STRING, "driver_opts": _OPTIONS}
_ADDRESS_POOL = Record({**_each(_STRING, "subnet ip_range gateway"), "aux_addresses": _OPTIONS})
_NETWORK = Record(
    {
        **_RESOURCE,
        **_each(_BOOLEAN, "internal attachable"),
        **_each(_kept(_BOOLEAN), "enable_ipv4 enable_ipv6"),
        "ipam": Record({"driver": _STRING, "config": _AddressPools(_ADDRESS_POOL), "options": _OPTIONS}),
    },
    short=syntax.external_resource,
    is_nullable=True,
)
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
