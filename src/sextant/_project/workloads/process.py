"""Reads the keys that describe a service's process as Docker's settings, of which the model makes the pod."""

import math

from sextant._docker.model import pod
from sextant._project.containers.protections import ulimit
from sextant._project.workloads.service import Service
from sextant.apiserver.podsecurity.standards import SAFE_SYSCTLS
from sextant.foundation.go.durations import parse_seconds
from sextant.foundation.jsonio import JSONObject

_PULL_POLICIES = {"always": "Always", "never": "Never", "missing": "IfNotPresent"}
_CONFIG_KEYS = {
    "Cmd": "command",
    "Entrypoint": "entrypoint",
    "OpenStdin": "stdin_open",
    "StopSignal": "stop_signal",
    "Tty": "tty",
    "User": "user",
    "WorkingDir": "working_dir",
}
_HOST_CONFIG_KEYS = {
    "CapAdd": "cap_add",
    "CapDrop": "cap_drop",
    "GroupAdd": "group_add",
    "Init": "init",
    "Privileged": "privileged",
    "ReadonlyRootfs": "read_only",
    "SecurityOpt": "security_opt",
    "Sysctls": "sysctls",
}


def describe_process(service: Service, *, is_local: bool) -> None:
    settings = _take_config(service) | _take_host_config(service, is_local=is_local)
    omissions = pod.describe_process(service.template, settings, is_local=is_local, safe_sysctls=SAFE_SYSCTLS)
    service.warn_of_omissions(omissions)
    policy = service.take("pull_policy", "missing")
    service.container["imagePullPolicy"] = _PULL_POLICIES.get("missing" if service.source else policy, "IfNotPresent")
    if policy not in (("missing", "build", "never") if service.source else _PULL_POLICIES):
        service.warn(f"ignoring pull_policy {policy}")


def _take_config(service: Service) -> JSONObject:
    config = {field: service.take(key) for field, key in _CONFIG_KEYS.items()}
    config["Env"] = [
        name if value is None else f"{name}={value}"
        for name, value in service.take("environment", {}).items()
        if value is not None or service.is_exact
    ]
    if (period := service.take("stop_grace_period")) is not None:
        config["StopTimeout"] = max(0, math.ceil(parse_seconds(period)))
    return config


def _take_host_config(service: Service, *, is_local: bool) -> JSONObject:
    host_config = {field: service.take(key) for field, key in _HOST_CONFIG_KEYS.items()}
    host_config["NetworkMode"] = service.unread.get("network_mode")
    for field, key in (("PidMode", "pid"), ("IpcMode", "ipc")):
        if service.unread.get(key) == "host":
            host_config[field] = service.take(key)
    if is_local:
        host_config["Ulimits"] = [ulimit(name, value) for name, value in service.take("ulimits", {}).items()]
    millicores = math.ceil(_take_amount(service, "cpus", "limits.cpus") * 1000)
    host_config["NanoCpus"] = millicores * 10**6
    host_config["Memory"] = int(_take_amount(service, "mem_limit", "limits.memory"))
    host_config["MemoryReservation"] = int(_take_amount(service, "mem_reservation", "reservations.memory"))
    return host_config


def _take_amount(service: Service, key: str, deploy_key: str) -> float:
    return max(float(service.take(key, 0)), float(service.take(f"deploy.resources.{deploy_key}", 0)))
