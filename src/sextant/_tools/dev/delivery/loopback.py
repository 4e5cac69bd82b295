"""The ports of the node's loopback that a pipeline's steps need, and their entries in the cluster's port policy."""

import os
from collections.abc import Iterable
from ipaddress import IPv4Address
from urllib.parse import urlsplit

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.egress import read_allow_list
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds import hostports
from sextant._shared.wire.http.proxies import PROXY_VARIABLES, is_loopback
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.workloads import describe
from sextant._tools.project.trust.review import Concern, mappings_in

_DEFAULT_PORTS = {"http": (80,), "https": (443,), "git": (9418,), "": (80, 443)}


def proxy_urls() -> list[str]:
    """Return this machine's HTTP proxies, which the controller passes on to steps."""
    return [url for name in PROXY_VARIABLES if (url := os.environ.get(name) or os.environ.get(name.lower()))]


def local_endpoints(locations: Iterable[str]) -> set[tuple[str, int]]:
    """Return the hosts and ports on loopback that these URLs and image names lead to."""
    endpoints = set()
    for location in locations:
        try:
            url = urlsplit(location if "://" in location else f"//{location}")
            if is_loopback(host := url.hostname or ""):
                endpoints |= {(host, port) for port in ([url.port] if url.port else _DEFAULT_PORTS.get(url.scheme, ()))}
        except ValueError as problem:  # the text may hold a password
            raise DevError(f"the address of a registry, an index or a proxy is malformed: {problem}") from problem
    return endpoints


def forwarded_ports(locations: Iterable[str]) -> set[int]:
    """Return the ports of those ``local_endpoints`` that a node can forward."""
    return {port for host, port in local_endpoints(locations) if host in hostports.LOOPBACK_NAMES}


def limit_pushes(documents: list[JSONObject], limit: str) -> None:
    """Give the runs' templates that name no repositories, as those of earlier releases, the usual ``limit``."""
    for run in [mapping for mapping in mappings_in(documents) if mapping.get("kind") == "PipelineRun"]:
        for annotations in list(mappings_in(run.get("metadata"))):
            if limit and annotations.get(hostports.LOOPBACK_ANNOTATION):
                annotations.setdefault(hostports.REGISTRY_ANNOTATION, limit)


class LoopbackGrants:
    """Lets the pods of ``namespace`` have the ports that the repository's ``documents`` ask for."""

    def __init__(self, client: RestClient, namespace: str, documents: list[JSONObject]) -> None:
        self._client = client
        self._namespace = namespace
        self._requests = [(obj, port) for obj in documents for port in sorted(_requested_ports(obj))]

    async def concerns(self, servers: Iterable[str], git_url: str) -> list[Concern]:
        """Name each port that is new to the namespace. Only those that the administrator chose need no approval.

        These are the ports of the ``servers``. The URL of Git may come from the folder, so the egress policy decides.
        """
        allowed = await read_allow_list(self._client)
        address = IPv4Address(hostports.LOOPBACK)
        expected = forwarded_ports(servers)
        expected |= {port for port in forwarded_ports([git_url]) if allowed.allows_address("localhost", address, port)}
        return [
            Concern(obj, f"gives the namespace {self._namespace} the node's {address}:{port}", port not in expected)
            for obj, port in self._missing(await self._policy())
        ]

    async def apply(self) -> None:
        """Add the missing entries to the port policy, and keep the rest of it."""
        stored = await self._policy()
        if not (ports := sorted({port for _, port in self._missing(stored)})):
            return
        data = dict((stored or {}).get("data") or {})
        lines = [*data.get("loopback", "").splitlines(), *(f"{self._namespace} {port}" for port in ports)]
        data["loopback"] = "".join(f"{line}\n" for line in lines)
        if stored:
            await self._client.update(CONFIGMAPS, stored | {"data": data})
        else:
            new = {"metadata": {"name": hostports.POLICY_NAME}, "data": data}
            await self._client.create(CONFIGMAPS, new, hostports.POLICY_NAMESPACE)

    async def _policy(self) -> JSONObject | None:
        return await find(self._client, CONFIGMAPS, hostports.POLICY_NAME, hostports.POLICY_NAMESPACE)

    def _missing(self, stored: JSONObject | None) -> list[tuple[JSONObject, int]]:
        policy = hostports.PortPolicy.parse((stored or {}).get("data") or {})
        return [(obj, port) for obj, port in self._requests if policy.loopback_refusal(self._namespace, port)]


def _requested_ports(obj: JSONObject) -> set[int]:
    texts = (str(mapping.get(hostports.LOOPBACK_ANNOTATION, "")) for mapping in mappings_in(obj))
    try:
        return {port for text in texts for port in hostports.parse_loopback_ports(text)}
    except ValueError as problem:
        raise DevError(f"{describe(obj)}: {problem}") from problem
