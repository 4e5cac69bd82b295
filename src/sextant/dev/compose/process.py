"""Translates the keys that describe a service's process: its command, environment, user, privileges and limits."""

import math

from sextant.api import docker_annotations
from sextant.apiserver.podsecurity.standards import SAFE_SYSCTLS
from sextant.cri._ulimits import parse_ulimits
from sextant.cri.annotations import UNSET_VARIABLES
from sextant.cri.sysctls import dotted
from sextant.dev import workloads
from sextant.dev.compose.service import Service
from sextant.foundation.go.durations import parse_seconds

_DOCKER_GRACE_SECONDS = 10
_PULL_POLICIES = {"always": "Always", "never": "Never", "missing": "IfNotPresent"}
_NO_NEW_PRIVILEGES = ("no-new-privileges", "no-new-privileges:true", "no-new-privileges=true")
_UNCONFINED = ("seccomp:unconfined", "seccomp=unconfined")  # as pods are by default


def describe_process(service: Service, *, is_local: bool) -> None:
    _command(service)
    _user(service, is_local=is_local)
    _privileges(service)
    _resources(service)
    _sysctls(service)
    _stop_signal(service, is_local=is_local)
    if is_local:
        _ulimits(service)
    flags = {"stdin": service.take("stdin_open"), "tty": service.take("tty")}
    service.container.update({key: True for key, is_set in flags.items() if is_set})
    if service.take("init"):  # the pod's pause process reaps orphans, and the command gets its signals
        service.pod["shareProcessNamespace"] = True
    if (period := service.take("stop_grace_period")) is not None:
        service.pod["terminationGracePeriodSeconds"] = max(0, math.ceil(parse_seconds(period)))
    else:
        service.pod["terminationGracePeriodSeconds"] = _DOCKER_GRACE_SECONDS
    policy = service.take("pull_policy", "missing")
    service.container["imagePullPolicy"] = _PULL_POLICIES.get("missing" if service.source else policy, "IfNotPresent")
    if policy not in (("missing", "build", "never") if service.source else _PULL_POLICIES):
        service.warn(f"ignoring pull_policy {policy}")


def _command(service: Service) -> None:
    entrypoint, command = service.take("entrypoint"), service.take("command")
    program, arguments = ([workloads.literal(word) for word in words or ()] for words in (entrypoint, command))
    if entrypoint is not None and not any(program):  # the image's entrypoint is dropped
        program, arguments = arguments, []
    if not (program or arguments) and (entrypoint, command) != (None, None):
        service.warn("ignoring the empty entrypoint or command, so the image's own is used")
    variables = service.take("environment", {}).items()
    env = [{"name": name, "value": workloads.literal(value)} for name, value in variables if name and value is not None]
    if service.is_exact and (unset := [name for name, value in variables if value is None]):
        env.append({"name": UNSET_VARIABLES, "value": ",".join(unset)})
    fields = {"command": program, "args": arguments, "env": env, "workingDir": service.take("working_dir")}
    service.container.update({key: value for key, value in fields.items() if value})


def _user(service: Service, *, is_local: bool) -> None:
    user, _, group = (text := service.take("user", "")).partition(":")
    uid, gid = ("0" if name == "root" else name for name in (user or "0", group))
    if (user or group) and _is_id(uid) and (not gid or _is_id(gid)):
        ids = {"runAsUser": int(uid)} | ({"runAsGroup": int(gid)} if gid else {})
        workloads.section(service.container, "securityContext").update(ids)
    elif (user or group) and is_local:
        workloads.section(service.template, "metadata", "annotations")[docker_annotations.USER] = text
    elif user or group:
        service.warn(f"ignoring user {text}: only the local cluster looks up names, so give numbers")
    groups = service.take("group_add", ())
    if numbers := [int(name) for name in groups if _is_id(name)]:
        workloads.section(service.pod, "securityContext")["supplementalGroups"] = numbers
    if names := [name for name in groups if not _is_id(name)]:
        service.warn(f"ignoring group_add {', '.join(names)}: give numbers")


def _is_id(name: str) -> bool:
    return name.isascii() and name.isdigit() and len(name) <= 10


def _privileges(service: Service) -> None:
    options = service.take("security_opt", ())
    capabilities = {
        verb: [name.upper().removeprefix("CAP_") for name in names]
        for verb in ("add", "drop")
        if (names := service.take(f"cap_{verb}"))
    }
    is_privileged = service.take("privileged")
    context = {"privileged": is_privileged, "readOnlyRootFilesystem": service.take("read_only")}
    context = {key: value for key, value in (context | {"capabilities": capabilities}).items() if value}
    may_forbid = not is_privileged and "SYS_ADMIN" not in capabilities.get("add", ())  # the API refuses both at once
    if may_forbid and any(option in _NO_NEW_PRIVILEGES for option in options):
        context["allowPrivilegeEscalation"] = False
    honoured = (*_UNCONFINED, *(_NO_NEW_PRIVILEGES if may_forbid else ()))
    if others := [option for option in options if option not in honoured]:
        service.warn(f"ignoring security_opt {', '.join(others)}")
    if context:
        workloads.section(service.container, "securityContext").update(context)
    for key, field in (("pid", "hostPID"), ("ipc", "hostIPC")):
        if service.unread.get(key) == "host":
            service.pod[field] = bool(service.take(key))
    if service.pod.get("hostPID"):
        service.take("init")  # the machine's own init reaps


def _sysctls(service: Service) -> None:
    """Set the kernel parameters that Kubernetes calls safe, except in a namespace that is the machine's."""
    hosts = {"net": service.unread.get("network_mode") == "host", "kernel": service.pod.get("hostIPC")}
    wanted = {dotted(name): value for name, value in service.take("sysctls", {}).items()}
    safe = [name for name in wanted if name in SAFE_SYSCTLS and not hosts[name.partition(".")[0]]]
    if safe:
        workloads.section(service.pod, "securityContext")["sysctls"] = [
            {"name": name, "value": wanted[name]} for name in safe
        ]
    if others := [name for name in wanted if name not in safe]:
        service.warn(f"ignoring sysctls {', '.join(others)}, which Kubernetes does not count as safe for this pod")


def _stop_signal(service: Service, *, is_local: bool) -> None:
    text = service.take("stop_signal", "")
    if (name := docker_annotations.signal_name(text)) and is_local:
        workloads.section(service.template, "metadata", "annotations")[docker_annotations.STOP_SIGNAL] = name
    elif text:
        service.warn(f"ignoring stop_signal {text}: {'only the local cluster sends it' if name else 'it is unknown'}")


def _ulimits(service: Service) -> None:
    entries = []
    for name, value in service.take("ulimits", {}).items():
        soft, hard = (value.get("soft", 0), value.get("hard", 0)) if isinstance(value, dict) else (value, value)
        entry = f"{name}={soft}:{hard}"
        try:
            limit = parse_ulimits(entry)[-1]
        except ValueError as error:
            service.warn(f"ignoring ulimits.{name}: {error}")
            continue
        if (capped := limit.capped()) != limit:
            service.warn(f"ulimits.{name} stays within the cluster's own hard limit; this shell's is {capped.hard}")
        entries.append(entry)
    if entries:
        service.annotate(docker_annotations.ULIMITS, ",".join(entries))


def _resources(service: Service) -> None:
    """Set the limits. Requests are zero unless reserved: their default, the limits, may exceed the node."""

    def amount(key: str, deploy_key: str) -> float:
        return max(float(service.take(key, 0)), float(service.take(f"deploy.resources.{deploy_key}", 0)))

    cpus, memory = amount("cpus", "limits.cpus"), int(amount("mem_limit", "limits.memory"))
    reserved = int(amount("mem_reservation", "reservations.memory"))
    limits = {"cpu": f"{math.ceil(cpus * 1000)}m"} if cpus else {}
    limits |= {"memory": str(memory)} if memory else {}
    requests = dict.fromkeys(limits, "0") | ({"memory": str(min(reserved, memory or reserved))} if reserved else {})
    if requests:
        service.container["resources"] = {"requests": requests} | ({"limits": limits} if limits else {})
