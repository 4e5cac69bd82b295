"""Registers an extension API server that runs outside the cluster with the aggregation layer."""

import asyncio
import base64
import socket
from contextlib import AsyncExitStack
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import ENDPOINTS, ENDPOINTSLICES, SERVICES, ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.extension.group import ApiGroup

APISERVICES: Final = ResourceType("apiregistration.k8s.io", "v1", "apiservices", "APIService", namespaced=False)
FIELD_MANAGER: Final = "sextant-extension"
_CHECK_SECONDS: Final = 1.0
_REFUSES_EXTERNAL_NAME: Final = 'unsupported service type "ExternalName"'
"""What kube-apiserver writes into the APIService's condition under ``--enable-aggregator-routing``."""


class UnreachableError(SextantError):
    """The cluster's API server cannot be told this server's address."""


def service_name(group: ApiGroup) -> str:
    return f"{group.version}-{group.name.replace('.', '-')}"[:63].rstrip("-")


def api_service(group: ApiGroup, service: JSONObject) -> JSONObject:
    """Return the group's APIService, without a ``caBundle``. ``service`` has the namespace, the name and the port."""
    priorities = {"groupPriorityMinimum": 1000, "versionPriority": 100}
    spec = {"group": group.name, "version": group.version, **priorities, "service": service}
    head = {"apiVersion": APISERVICES.api_version, "kind": APISERVICES.kind}
    return {**head, "metadata": {"name": f"{group.version}.{group.name}"}, "spec": spec}


class Registration:
    """A component that keeps a Service and an APIService for the server at ``external_name`` and ``port``.

    The Service is an ExternalName, which an API server reaches without kube-proxy. One that routes to endpoints refuses
    that type, and gets a Service with this host's address as its endpoint. All is deleted on shutdown, since an
    unavailable APIService blocks the deletion of namespaces.
    """

    def __init__(
        self, group: ApiGroup, client: RestClient, namespace: str, external_name: str, port: int, authority: bytes
    ) -> None:
        self._client = client
        self._external_name = external_name
        self._port = port
        self._service = {"namespace": namespace, "name": service_name(group)}
        self._api_service = api_service(group, {**self._service, "port": port})
        self._api_service["spec"]["caBundle"] = base64.b64encode(authority).decode()
        self._kept: set[ResourceType] = set()
        self._stack = AsyncExitStack()

    async def start(self, host: Host) -> None:
        spec = {"type": "ExternalName", "externalName": self._external_name}
        await self._keep(SERVICES, {"metadata": self._service, "spec": spec}, host)
        await self._keep(APISERVICES, self._api_service, host)
        host.spawn(self._follow_availability(host), name="registration")

    async def stop(self) -> None:
        await self._stack.aclose()

    async def _follow_availability(self, host: Host) -> None:
        """Log each new reason for which the API server does not reach this server, until it does."""
        name, logged = meta.name(self._api_service), ""
        async for attempt in every(_CHECK_SECONDS, "APIService", host.clock, host.logger, fatal=(UnreachableError,)):
            with attempt:
                conditions = (await self._client.get(APISERVICES, name)).get("status", {}).get("conditions") or ()
                available: JSONObject = next((one for one in conditions if one["type"] == "Available"), {})
                message = available.get("message", "")
                if available.get("status") == "True":
                    host.logger.info("APIService %s is available", name)
                    return
                if _REFUSES_EXTERNAL_NAME in message and ENDPOINTSLICES not in self._kept:
                    await self._register_endpoint(host)
                elif message != logged:
                    host.logger.warning("APIService %s is not available: %s", name, message)
                logged = message

    async def _register_endpoint(self, host: Host) -> None:
        address = await self._address()
        host.logger.info("the API server routes to endpoints, so %s is registered as one", address)
        ports = [{"name": "https", "port": self._port}]
        await self._keep(SERVICES, {"metadata": self._service, "spec": {"type": "ClusterIP", "ports": ports}}, host)
        # Kubernetes reads Endpoints up to 1.33, and EndpointSlices since.
        unmirrored = {**self._service, "labels": {"endpointslice.kubernetes.io/skip-mirror": "true"}}
        subsets = [{"addresses": [{"ip": str(address)}], "ports": ports}]
        await self._keep(ENDPOINTS, {"metadata": unmirrored, "subsets": subsets}, host)
        labelled = {**self._service, "labels": {"kubernetes.io/service-name": self._service["name"]}}
        endpoints = [{"addresses": [str(address)], "conditions": {"ready": True}}]
        fields = {"metadata": labelled, "addressType": f"IPv{address.version}", "endpoints": endpoints, "ports": ports}
        await self._keep(ENDPOINTSLICES, fields, host)

    async def _address(self) -> IPv4Address | IPv6Address:
        """Resolve the external name to an address that Kubernetes accepts as an endpoint."""
        found = await asyncio.get_running_loop().getaddrinfo(self._external_name, None, type=socket.SOCK_STREAM)
        addresses = [ip_address(entry[4][0]) for entry in found]
        usable = [one for one in addresses if not (one.is_loopback or one.is_link_local or one.is_unspecified)]
        if not usable:
            raise UnreachableError(
                f"the API server has --enable-aggregator-routing, so it needs an endpoint, and Kubernetes accepts none "
                f"at {self._external_name}: give --bind-address and --external-name an address of this machine that is "
                "not loopback or link-local"
            )
        return min(usable, key=lambda address: address.version)

    async def _keep(self, kind: ResourceType, fields: JSONObject, host: Host) -> None:
        """Apply an object, and delete it on shutdown."""
        obj = {"apiVersion": kind.api_version, "kind": kind.kind, **fields}

        async def delete() -> None:
            try:
                await self._client.delete(kind, meta.name(obj), meta.namespace(obj))
            except (StatusError, TransportError, OSError) as error:
                host.logger.warning("%s %s could not be deleted: %s", kind.kind, meta.name(obj), error)

        await self._client.apply(kind, obj, field_manager=FIELD_MANAGER)
        if kind not in self._kept:
            self._kept.add(kind)
            self._stack.push_async_callback(delete)
