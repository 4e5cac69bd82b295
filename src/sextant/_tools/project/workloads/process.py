"""Expresses a service's process in its pod. The engine makes its own pods with the same code, ``docker.model.pod``."""

import math

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.docker.model import pod
from sextant._systems.kubernetes.apiserver.podsecurity.standards import SAFE_SYSCTLS
from sextant._tools.project.containers import protections
from sextant._tools.project.workloads.service import Service

_PULL_POLICIES = {"always": "Always", "never": "Never", "missing": "IfNotPresent"}


def describe_process(service: Service, *, is_local: bool) -> None:
    settings = _take_settings(service, is_local=is_local)
    omissions = pod.describe_process(service.template, settings, is_local=is_local, safe_sysctls=SAFE_SYSCTLS)
    service.refuse_omissions(omissions)
    _confine(service, settings)
    _take_pull_policy(service)


def _confine(service: Service, settings: JSONObject) -> None:
    """Give a service Docker's default seccomp filter. A pod has none by default."""
    options = map(protections.split_security_option, settings["SecurityOpt"])
    if not (settings["Privileged"] or ("seccomp", "unconfined") in options):
        service.pod.setdefault("securityContext", {})["seccompProfile"] = {"type": "RuntimeDefault"}


def _holds_anyway(security_option: str) -> bool:
    """Whether an entry of ``security_opt`` asks for the default, or names a module that is not in use here."""
    kind, value = protections.split_security_option(security_option)
    if kind == "apparmor":
        return value == "docker-default" or not protections.has_apparmor()
    return kind == "label" or (kind, value) in (("seccomp", "builtin"), ("no-new-privileges", "false"))


def _take_settings(service: Service, *, is_local: bool) -> JSONObject:
    """Return the fields of ``Config`` and ``HostConfig`` that the pod can express, in the Engine API's form."""
    # A pod can share a namespace only with the machine, and only Sextant's nodes set ulimits.
    left_out = {mode for mode in ("IpcMode", "PidMode") if service.model.get(f"HostConfig.{mode}") != "host"}
    if not is_local:
        left_out.add("Ulimits")
    settings = {"NetworkMode": service.model.get("HostConfig.NetworkMode")}
    for part, fields in pod.PROCESS_FIELDS.items():
        settings |= {field: service.take_field(f"{part}.{field}") for field in fields if field not in left_out}
    variables = settings["Env"] or {}
    settings["Env"] = [f"{name}={value}" for name, value in variables.items() if value is not None]
    settings["Cmd"] = settings["Cmd"] or None  # for an empty one, Docker too takes the image's
    settings["SecurityOpt"] = [text for text in settings["SecurityOpt"] or () if not _holds_anyway(text)]
    if settings["StopTimeout"] is not None:
        settings["StopTimeout"] = max(0, math.ceil(settings["StopTimeout"]))
    for field in ("Memory", "MemoryReservation", "NanoCpus"):
        settings[field] = max(0, settings[field] or 0)
    # This rounds some amounts up, such as 2.007 to 2008m. Exact arithmetic would recreate those workloads.
    cpus = settings["NanoCpus"] / 10**9
    settings["NanoCpus"] = math.ceil(cpus * 1000) * 10**6
    return settings


def _take_pull_policy(service: Service) -> None:
    policy = service.take("pull_policy", "missing")
    if service.source:
        service.container["imagePullPolicy"] = "IfNotPresent"
        is_honoured = policy in ("missing", "build", "never")
    else:
        service.container["imagePullPolicy"] = _PULL_POLICIES.get(policy, "IfNotPresent")
        is_honoured = policy in _PULL_POLICIES
    if not is_honoured:
        service.warn(f"ignoring pull_policy {policy}", "pull_policy")
