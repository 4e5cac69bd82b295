"""Reads the settings of a new container, and completes them with Docker's defaults and the image's."""

from collections.abc import Iterable
from typing import Any, NamedTuple

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.containers.docker.errors import ConflictError, InvalidParameterError
from sextant._systems.containers.docker.model import fields, health, resources, restarts, security, validation
from sextant._systems.containers.docker.model.decoding import Body, convert, parse_json
from sextant._systems.containers.docker.model.extension import ContainerExtension
from sextant._systems.containers.docker.model.mounts import clean_path

DEFAULT_SHM_BYTES = 64 << 20
_DEFAULT_PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_FORMERLY_AT_TOP_LEVEL = ("Memory", "MemorySwap", "CpuShares", "CpusetCpus", "VolumeDriver")


class CreateRequest(NamedTuple):
    """The documents as ``inspect`` shows them. ``endpoints`` has the undecoded settings for each network."""

    config: JSONObject
    host_config: JSONObject
    endpoints: dict[str, JSONObject]
    warnings: list[str]
    extension: ContainerExtension | None = None


class _NetworkingConfig(Body):
    endpoints_config: dict[str, dict[str, Any]] = msgspec.field(default_factory=dict)


class _Sections(Body):
    host_config: dict[str, Any] | None = None
    cpuset: str = ""
    """The former name of ``CpusetCpus``."""
    networking_config: _NetworkingConfig | None = None
    sextant: ContainerExtension | None = None


def parse_create(body: bytes, version: tuple[int, ...]) -> CreateRequest:
    """Read and validate the body of ``POST /containers/create`` in an API ``version``."""
    if not body.strip():
        raise InvalidParameterError("invalid JSON: got EOF while reading request body")
    document = parse_json(body)
    sections = convert(document, _Sections)
    if set(map(str.lower, document or ())).isdisjoint(map(str.lower, fields.CONFIG)):
        raise InvalidParameterError("config cannot be empty in order to create a container")
    config = fields.read_config(document)
    host_config = _host_config(document, sections.host_config)
    host_config["CpusetCpus"] = host_config["CpusetCpus"] or sections.cpuset
    endpoints = (sections.networking_config or _NetworkingConfig()).endpoints_config
    if host_config["NetworkMode"] in ("", "default"):
        host_config["NetworkMode"] = "bridge"
        if "default" in endpoints:
            endpoints["bridge"] = endpoints.pop("default")
    if version < (1, 44) and len(endpoints) > 1:
        names = ", ".join(endpoints)
        raise InvalidParameterError(f"Container cannot be created with multiple network endpoints: {names}")
    warnings = validation.validate(config, host_config)
    if config["MacAddress"]:
        if version < (1, 44) or host_config["NetworkMode"] != "none":
            _move_mac_address(config["MacAddress"], host_config["NetworkMode"], endpoints)
        if version >= (1, 44):
            config["MacAddress"] = ""
            warnings.append(
                "The container-wide MacAddress field is now deprecated. "
                "It should be specified in EndpointsConfig instead."
            )
    if config["WorkingDir"]:
        config["WorkingDir"] = clean_path(config["WorkingDir"])
    _fill_defaults(host_config, version)
    return CreateRequest(
        fields.omit_empty(config), fields.omit_empty(host_config), endpoints, warnings, sections.sextant
    )


def _host_config(document: JSONObject, section: JSONObject | None) -> JSONObject:
    """Return the ``HostConfig``, whose fields old clients send beside those of ``Config``."""
    top_level = fields.read_host_config(document)
    if section is None:
        return top_level
    host_config = fields.read_host_config(section)
    return host_config | {key: top_level[key] for key in _FORMERLY_AT_TOP_LEVEL if not host_config[key]}


def _move_mac_address(address: str, network: str, endpoints: dict[str, JSONObject]) -> None:
    if network in ("host", "none") or network.startswith("container:"):
        raise InvalidParameterError("conflicting options: mac-address and the network mode")
    endpoint = next(iter(endpoints.values())) if len(endpoints) == 1 else endpoints.setdefault(network, {})
    if endpoint.get("MacAddress") not in (None, "", address):
        raise InvalidParameterError(
            "the container-wide MAC address must match the endpoint-specific MAC address for the main network, "
            "or be left empty"
        )
    endpoint["MacAddress"] = address


def _fill_defaults(host_config: JSONObject, version: tuple[int, ...]) -> None:
    defaults = {
        "IpcMode": "shareable" if version < (1, 40) else "private",
        "MemorySwap": min(2 * host_config["Memory"], (1 << 63) - 1),
        "OomKillDisable": False,
        "Runtime": "runc",
        "ShmSize": DEFAULT_SHM_BYTES,
    }
    host_config.update({key: value for key, value in defaults.items() if not host_config[key]})
    if not host_config["RestartPolicy"]["Name"]:
        host_config["RestartPolicy"] = {"Name": "no", "MaximumRetryCount": 0}
    if version >= (1, 42):
        host_config["KernelMemory"] = 0
    host_config["LogConfig"]["Type"] = host_config["LogConfig"]["Type"] or "json-file"
    host_config["ConsoleSize"] = [*(host_config["ConsoleSize"] or ()), 0, 0][:2]
    if (host_config["PidsLimit"] or 0) <= 0:
        host_config["PidsLimit"] = None
    if host_config["MemorySwappiness"] == -1:
        host_config["MemorySwappiness"] = None
    security.fill_defaults(host_config)


def merge_image(config: JSONMapping, image_config: JSONMapping) -> JSONObject:
    """Return ``config`` with what it inherits from its image. The result has a command."""
    merged = inherit(config, image_config)
    if merged.get("Entrypoint") == [""]:
        merged["Entrypoint"] = None
    if not command(merged):
        raise InvalidParameterError("no command specified")
    return merged


def inherit(config: JSONMapping, parent: JSONMapping) -> JSONObject:
    """Return ``config`` with the settings of ``parent`` that it does not override."""
    merged = dict(config)
    for key in ("User", "WorkingDir", "StopSignal"):
        merged[key] = config.get(key) or parent.get(key) or ""
    for key in ("ExposedPorts", "Volumes", "Labels"):
        merged[key] = (parent.get(key) or {}) | (config.get(key) or {})
    merged["Volumes"] = merged["Volumes"] or None
    own_variables = config.get("Env") or []
    own_names = {entry.partition("=")[0] for entry in own_variables}
    inherited = [entry for entry in parent.get("Env") or () if entry.partition("=")[0] not in own_names]
    merged["Env"] = own_variables + inherited or None
    if not config.get("Entrypoint"):
        merged["Cmd"] = config.get("Cmd") or parent.get("Cmd")
    if config.get("Entrypoint") is None:
        merged["Entrypoint"] = parent.get("Entrypoint")
    if parent.get("Healthcheck"):
        merged["Healthcheck"] = health.inherit(config.get("Healthcheck") or {}, parent)
    return fields.omit_empty(merged)


def parse_update(body: bytes) -> JSONObject:
    """Read and validate the body of ``POST /containers/ID/update``."""
    changes = fields.read_host_config(parse_json(body or b"null"))
    restarts.validate(changes["RestartPolicy"])
    resources.validate(changes, is_update=True)
    return changes


def apply_update(host_config: JSONMapping, changes: JSONMapping) -> JSONObject:
    """Return ``host_config`` with the ``changes`` from ``parse_update``."""
    policy = changes["RestartPolicy"]
    updated = resources.updated(host_config, changes)
    if policy["Name"]:
        if host_config["AutoRemove"] and policy["Name"] != "no":
            raise ConflictError("Restart policy cannot be updated because AutoRemove is enabled for the container")
        updated["RestartPolicy"] = policy
    return updated


def command(config: JSONMapping) -> list[str]:
    return [*(config.get("Entrypoint") or ()), *(config.get("Cmd") or ())]


def environment(config: JSONMapping, extra: Iterable[str] = ()) -> list[str]:
    """Return the variables of a container's process. An entry without ``=`` removes its variable."""
    defaults = [_DEFAULT_PATH, f"HOSTNAME={config['Hostname']}"]
    if config.get("Tty"):
        defaults.append("TERM=xterm")
    by_name = {entry.partition("=")[0]: entry for entry in (*defaults, *(config.get("Env") or ()), *extra)}
    return [entry for entry in by_name.values() if "=" in entry]
