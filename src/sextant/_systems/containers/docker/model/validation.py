"""The checks of a new container's settings that need no knowledge of the machine. The messages are Docker's."""

import re

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.containers.docker.errors import DockerError, InvalidParameterError
from sextant._systems.containers.docker.model import health, hosts, mounts, ports, resources, restarts, security
from sextant._systems.containers.docker.model.signals import parse_signal

_MODES = {
    "IpcMode": ("IPC", "|none|private|host|shareable|container:.*"),
    "PidMode": ("PID", "|host|container:.+"),
    "UTSMode": ("UTS", "|host"),
    "UsernsMode": ("user namespace", "|host"),
    "CgroupnsMode": ("cgroup namespace", "|host|private"),
}
_CONFLICTS_WITH_SHARED_NETWORK = {
    "Hostname": "hostname and the network mode",
    "Links": "container type network can't be used with links. This would result in undefined behavior",
    "Dns": "dns and the network mode",
    "ExtraHosts": "custom host-to-IP mapping and the network mode",
    "PortBindings": "port publishing and the container type network mode",
    "PublishAllPorts": "port publishing and the container type network mode",
    "ExposedPorts": "port exposing and the container type network mode",
}


def validate(config: JSONMapping, host_config: JSONMapping) -> list[str]:
    """Raise Docker's error for the first invalid setting, or return the warnings.

    ``LogConfig`` and ``SecurityOpt`` are left out: Docker checks them only once it has found the image.
    """
    _validate_network_mode({**config, **host_config})
    if host_config["Isolation"].lower() not in ("", "default"):
        raise DockerError(f"""Invalid isolation: "{host_config["Isolation"]}" - linux only supports 'default'""")
    _validate_config(config)
    _validate_host_config(host_config)
    mounts.validate(host_config)
    hosts.validate(host_config)
    ports.bindings(host_config)
    restarts.validate(host_config["RestartPolicy"])
    resources.validate(host_config)
    security.validate(host_config)
    warnings = []
    if host_config["OomKillDisable"] and not host_config["Memory"]:
        warnings.append(
            "OOM killer is disabled for the container, but no memory limit is set, "
            "this can result in the system running out of resources."
        )
    if host_config["NetworkMode"] == "host" and host_config["PortBindings"]:
        warnings.append("Published ports are discarded when using host network mode")
    return warnings


def _validate_network_mode(settings: JSONMapping) -> None:
    kind, _, name = settings["NetworkMode"].partition(":")
    if kind == "container":
        if not name:
            raise InvalidParameterError("Invalid network mode: invalid container format container:<name|id>")
        for key, conflict in _CONFLICTS_WITH_SHARED_NETWORK.items():
            if settings[key]:
                raise InvalidParameterError(f"conflicting options: {conflict}")
    if settings["UTSMode"] == "host" and settings["Hostname"]:
        raise InvalidParameterError("conflicting options: hostname and the UTS mode")
    if settings["NetworkMode"] == "host" and settings["Links"]:
        raise InvalidParameterError(
            "conflicting options: host type networking can't be used with links. "
            "This would result in undefined behavior"
        )


def _validate_config(config: JSONMapping) -> None:
    directory = config["WorkingDir"]
    if directory and not directory.startswith("/"):
        raise InvalidParameterError(f"the working directory '{directory}' is invalid, it needs to be an absolute path")
    if config["StopSignal"]:
        parse_signal(config["StopSignal"])
    for entry in config["Env"] or ():
        if not entry.partition("=")[0]:
            raise InvalidParameterError(f"invalid environment variable: {entry}")
    health.validate(config["Healthcheck"] or {})


def _validate_host_config(host_config: JSONMapping) -> None:
    if host_config["AutoRemove"] and host_config["RestartPolicy"]["Name"] not in ("", "no"):
        raise InvalidParameterError("can't create 'AutoRemove' container with restart policy")
    if "" in (host_config["Annotations"] or ()):
        raise InvalidParameterError("invalid Annotations: the empty string is not permitted as an annotation key")
    for key, (title, pattern) in _MODES.items():
        if not re.fullmatch(pattern, host_config[key]):
            raise InvalidParameterError(f"invalid {title} mode: {host_config[key]}")
    if host_config["ShmSize"] < 0:
        raise InvalidParameterError("SHM size can not be less than 0")
    if abs(score := host_config["OomScoreAdj"]) > 1000:
        raise InvalidParameterError(f"Invalid value {score}, range for oom score adj is [-1000, 1000]")
    if host_config["Runtime"] not in ("", "runc", "io.containerd.runc.v2"):
        raise InvalidParameterError(f"unknown or invalid runtime name: {host_config['Runtime']}")
