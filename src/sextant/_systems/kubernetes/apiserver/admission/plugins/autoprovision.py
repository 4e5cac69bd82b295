"""NamespaceAutoProvision: creates the namespace of a new object if it is missing."""

from http import HTTPStatus

import orjson

from sextant._shared.kube.apimachinery import status
from sextant._shared.wire.http.inprocess import InProcessTransport
from sextant._shared.wire.http.messages import Handler, Peer, TLSIdentity
from sextant._systems.kubernetes.apiserver.admission.chain import CREATE, AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister
from sextant._systems.kubernetes.apiserver.request.user import IN_PROCESS, LOOPBACK

_HEADERS = (("content-type", "application/json"), ("user-agent", "kube-apiserver"))


class NamespaceAutoProvision(BasePlugin):
    """Sends a request of the server's own to ``handler``, so that the namespace is admitted and audited."""

    name = "NamespaceAutoProvision"

    def __init__(self, live: ObjectLister, handler: Handler) -> None:
        self._live = live
        identity = TLSIdentity(common_name=LOOPBACK.name, organizations=LOOPBACK.groups)
        self._loopback = InProcessTransport(handler, Peer(IN_PROCESS, is_tls=True, identity=identity))

    async def mutate(self, request: AdmissionRequest) -> None:
        if request.operation != CREATE or request.dry_run or not request.registered.resource.namespaced:
            return
        if await self._live.find("", "namespaces", "", request.namespace) is not None:
            return
        body = orjson.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": request.namespace}})
        reply = await self._loopback.request("POST", "/api/v1/namespaces", headers=_HEADERS, body=body)
        if reply.status not in {HTTPStatus.CREATED, HTTPStatus.CONFLICT}:
            raise status.forbidden(request.group_resource, request.name, orjson.loads(reply.body)["message"])
