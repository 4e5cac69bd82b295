"""The stand-in for cert-manager as a component of a test cluster."""

import asyncio
from functools import partial

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.cache.informer import EventHandler
from sextant._shared.kube.client.cache.reflector import ReflectorSettings
from sextant._shared.kube.client.endpoint import ApiEndpoint, client_for
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, INGRESSES
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer
from sextant._systems.kubernetes.controllers import conditions
from sextant._tools.simulation.cert_manager import definitions
from sextant._tools.simulation.cert_manager.certificates import CertificateController
from sextant._tools.simulation.cert_manager.injector import INJECTABLE, Injector
from sextant._tools.simulation.cert_manager.issuers import IssuerController
from sextant._tools.simulation.cert_manager.requests import RequestController, Requester
from sextant._tools.simulation.cert_manager.shim import GATEWAYS, Shim

_IDENTITY = ("system:cert-manager", ("system:masters",))
_WATCHING = ReflectorSettings(backoff_initial=0.05)
"""Replacing a CRD ends its watch. The pause before the next is in real time, which settling does not wait for."""


def prepare_server(api: CompleteApiServer) -> None:
    """Before the API server starts, let it accept the real CRDs in place of the stand-in's, and name requesters."""
    api.server.admission.add(Requester())
    api.server.routes.middlewares.append(partial(definitions.replacing_on_create, client_for(api, *_IDENTITY)))


class CertManager:
    """When it has started, cert-manager's kinds are served. ``api_server_ca`` is PEM, for ``inject-apiserver-ca``."""

    def __init__(self, endpoint: ApiEndpoint, api_server_ca: bytes) -> None:
        self._client = client_for(endpoint, *_IDENTITY)
        self._api_server_ca = api_server_ca

    async def start(self, host: Host) -> None:
        await definitions.install(self._client)
        informers = InformerFactory(self._client, settings=_WATCHING)
        events = EventRecorder(self._client, "cert-manager")
        issuers = IssuerController(informers)
        runners = [issuers.runner, CertificateController(informers, issuers).runner]
        runners += [RequestController(informers, events).runner, Shim(informers, INGRESSES, events).runner]
        runners += [Injector(informers, resource, self._api_server_ca, events).runner for resource in INJECTABLE]
        host.spawn(informers.run(), name="cert-manager informers")
        host.spawn(events.run(), name="cert-manager events")
        host.spawn(_run_gateway_shim(informers, events), name="cert-manager-gateways")
        for runner in runners:
            host.spawn(runner.run(), name=runner.name)

    async def stop(self) -> None:
        """The host cancels the tasks."""


async def _run_gateway_shim(informers: InformerFactory, events: EventRecorder) -> None:
    """Wait until the CRD of Gateways is served, and then run their controller."""
    is_served = asyncio.Event()

    def notice(definition: JSONObject) -> None:
        is_established = conditions.is_true((definition.get("status") or {}).get("conditions"), "Established")
        if meta.name(definition) == GATEWAYS.group_resource and is_established:
            is_served.set()

    handler = EventHandler(on_add=lambda obj, _is_initial: notice(obj), on_update=lambda _old, new: notice(new))
    informers.informer(CUSTOMRESOURCEDEFINITIONS).add_handler(handler)
    await is_served.wait()
    await Shim(informers, GATEWAYS, events).runner.run()
