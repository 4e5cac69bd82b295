"""Pod networks made by CNI plug-ins, called as programs.

Promises: a pod is detached with the configuration and the result that it was attached with, across restarts.
Upstream counterpart: containerd's go-cni and libcni.
"""

import os
import re
from collections.abc import Sequence
from ipaddress import ip_interface
from pathlib import Path

import orjson

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.programs import run_program, search_path
from sextant._systems.containers.runtime.errors import InternalError, InvalidArgumentError, UnavailableError
from sextant._systems.containers.runtime.system.records import RecordStore

_INTERFACE = "eth0"
_VERSIONS = ("0.1.0", "0.2.0", "0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0")
_STANDARD_FILE = re.compile(r'"/etc/cni/net\.d/+([^"\\]+)"')
_UNLIMITED_BURST = (1 << 32) - 1


class CNINetwork:
    """A CNI pod network. The first file in ``conf_dir`` configures it and is reread for every pod."""

    masquerade_problem = ""

    def __init__(self, conf_dir: Path, bin_dirs: Sequence[Path], directory: Path) -> None:
        self._conf_dir = conf_dir
        self._bin_dirs = bin_dirs
        self._records = RecordStore(directory, is_durable=False)
        self._attachments = dict(self._records.load())

    @property
    def problem(self) -> str:
        try:
            self._network()
        except UnavailableError as error:
            return str(error)
        return ""

    def restore(self, pod: str, address: str, ports: list[JSONObject]) -> None:
        """Do nothing: CNI plug-ins keep their own state."""

    async def start(self) -> None:
        """Do nothing: CNI plug-ins set themselves up with the first pod."""

    async def set_pod_cidr(self, cidr: str) -> None:
        """Do nothing: the CNI configuration defines the address ranges."""

    async def remove(self) -> None:
        """Do nothing: CNI has no call to remove a network."""

    def pods(self) -> set[str]:
        return set(self._attachments)

    async def attach(self, pod: str, netns: Path, ports: list[JSONObject], config: JSONObject | None = None) -> str:
        attachment: JSONObject = {
            "version": 1,
            "network": self._network(),
            "netns": str(netns),
            "args": _arguments(pod, (config or {}).get("metadata") or {}),
            "capabilities": _capabilities(ports, config or {}),
        }
        self._attachments[pod] = attachment
        self._records.put(pod, attachment)
        for plugin in attachment["network"]["plugins"]:
            attachment["result"] = await self._call("ADD", pod, plugin, attachment)
        self._records.put(pod, attachment)
        if not (texts := _addresses(attachment["result"])):
            raise InternalError(f"failed to find network info for sandbox {pod!r}")
        return str(min(map(ip_interface, texts), key=lambda address: address.version).ip)

    async def detach(self, pod: str) -> None:
        if (attachment := self._attachments.get(pod)) is None:
            return
        if not os.path.ismount(attachment["netns"]):  # noqa: ASYNC240 - two calls of stat
            attachment["netns"] = ""
        for plugin in reversed(attachment["network"]["plugins"]):
            await self._call("DEL", pod, plugin, attachment)
        self._records.delete(pod)
        del self._attachments[pod]

    def _network(self) -> JSONObject:
        files = configuration_files(self._conf_dir)
        if not files:
            raise UnavailableError(f"cni plugin not initialized: no network config found in {self._conf_dir}")
        try:
            text = _STANDARD_FILE.sub(self._relocated, files[0].read_text(encoding="utf-8-sig"))
            document = orjson.loads(text)
            plugins = document.get("plugins") or [document]
            for plugin in plugins:
                self._program(plugin["type"])
            return {"name": document["name"], "cniVersion": _version(document), "plugins": plugins}
        except (OSError, ValueError, KeyError, AttributeError, TypeError) as error:
            raise UnavailableError(f"failed to load CNI config {files[0]}: {error!r}") from error

    def _relocated(self, match: re.Match[str]) -> str:
        """Return the JSON string of a file in ``conf_dir`` that a configuration names by the standard directory.

        An installer that has ``conf_dir`` mounted in that directory's place names its kubeconfig so.
        """
        own = self._conf_dir / match[1]
        return orjson.dumps(str(own)).decode() if own.exists() else match[0]

    def _program(self, name: str) -> Path:
        for directory in self._bin_dirs:
            if "/" not in name and (directory / name).is_file():
                return directory / name
        raise UnavailableError(f'failed to find plugin "{name}" in path [{" ".join(map(str, self._bin_dirs))}]')

    async def _call(self, command: str, pod: str, plugin: JSONObject, attachment: JSONObject) -> JSONObject:
        network, wanted = attachment["network"], plugin.get("capabilities") or {}
        request = {**plugin, "name": network["name"], "cniVersion": network["cniVersion"]}
        if offered := {key: value for key, value in attachment["capabilities"].items() if wanted.get(key)}:
            request["runtimeConfig"] = offered
        if "result" in attachment and (command == "ADD" or network["cniVersion"] >= "0.4.0"):
            request["prevResult"] = attachment["result"]
        environment = {
            "PATH": search_path(),
            "CNI_COMMAND": command,
            "CNI_CONTAINERID": pod,
            "CNI_NETNS": attachment["netns"],
            "CNI_IFNAME": _INTERFACE,
            "CNI_ARGS": attachment["args"],
            "CNI_PATH": os.pathsep.join(map(str, self._bin_dirs)),
        }
        outcome = await run_program(str(self._program(plugin["type"])), stdin=orjson.dumps(request), env=environment)
        failed = f'plugin type="{plugin["type"]}" failed ({command.lower()})'
        try:
            reply: JSONObject = orjson.loads(outcome.out.strip() or b"{}")
        except orjson.JSONDecodeError as error:
            raise InternalError(f"{failed}: its answer is not JSON: {outcome.out[:200]!r}") from error
        if outcome.code:
            raise InternalError(
                (
                    f"{failed}: {reply.get('msg') or outcome.err.decode(errors='replace')} {reply.get('details', '')}"
                ).strip()
            )
        return reply


def configuration_files(directory: Path) -> list[Path]:
    """Return a directory's CNI configurations. The first one counts."""
    return sorted(path for path in presence.entries(directory) if path.suffix in (".conflist", ".conf", ".json"))


def _version(network: JSONObject) -> str:
    """Return the newest CNI version that both the configuration and this runtime support."""
    stated = network.get("cniVersion") or _VERSIONS[0]
    return str(max({stated, *network.get("cniVersions", ())} & set(_VERSIONS), default=stated))


def _addresses(result: JSONObject) -> list[str]:
    """Return the addresses of the pod's own interface; chained plug-ins may have created other interfaces."""
    names = {number: one.get("name") for number, one in enumerate(result.get("interfaces") or ())}
    own = [ip["address"] for ip in result.get("ips") or () if names.get(ip.get("interface"), _INTERFACE) == _INTERFACE]
    return own or [result[key]["ip"] for key in ("ip4", "ip6") if key in result]


def _arguments(pod: str, metadata: JSONObject) -> str:
    named = {f"K8S_POD_{key.upper()}": str(metadata.get(key) or "") for key in ("name", "namespace", "uid")}
    if any(";" in value or "=" in value for value in named.values()):
        raise InvalidArgumentError(f"sandbox metadata {metadata}: CNI arguments cannot hold ';' or '='")
    return ";".join(
        f"{key}={value}" for key, value in {"IgnoreUnknown": "1", "K8S_POD_INFRA_CONTAINER_ID": pod, **named}.items()
    )


def _capabilities(ports: list[JSONObject], config: JSONObject) -> JSONObject:
    annotations = config.get("annotations") or {}
    bandwidth: dict[str, int] = {}
    for way in ("ingress", "egress"):
        if text := annotations.get(f"kubernetes.io/{way}-bandwidth"):
            bandwidth |= {f"{way}Rate": _bits(text), f"{way}Burst": _UNLIMITED_BURST}
    mappings = [
        {
            "hostPort": port["hostPort"],
            "containerPort": port["containerPort"],
            "protocol": (port.get("protocol") or "TCP").lower(),
            "hostIP": port.get("hostIp") or "",
        }
        for port in ports
        if port.get("hostPort")
    ]
    offered = {
        "portMappings": mappings,
        "bandwidth": bandwidth,
        "dns": config.get("dnsConfig"),
        "cgroupPath": (config.get("linux") or {}).get("cgroupParent"),
        "io.kubernetes.cri.pod-annotations": annotations,
    }
    return {key: value for key, value in offered.items() if value}


def _bits(text: str) -> int:
    match = re.fullmatch(r"(\d{1,16}(?:\.\d+)?)(?:([kKMGT])(i?))?", text)
    if match is None:
        raise InvalidArgumentError(f"bandwidth {text!r} is not a quantity such as 10M")
    return int(float(match[1]) * (1024 if match[3] else 1000) ** " KMGT".index((match[2] or " ").upper()))
