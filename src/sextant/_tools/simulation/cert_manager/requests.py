"""The controller of CertificateRequests. It signs none, and says so, since their clients would wait without end."""

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.controller.runner import Runner
from sextant._shared.kube.client.events import EventRecorder
from sextant._systems.kubernetes.apiserver.admission.chain import CREATE, AdmissionRequest, BasePlugin, only_for
from sextant._systems.kubernetes.controllers import conditions
from sextant._tools.simulation.cert_manager import api
from sextant._tools.simulation.cert_manager.issuers import write_status

_NOT_SIGNED = f"{api.STAND_IN} does not sign CertificateRequests; create a Certificate"
_NOT_APPROVED = f"{api.STAND_IN} does not approve CertificateRequests; set the condition Approved yourself"


class Requester(BasePlugin):
    """Like cert-manager's webhook, it records who creates a request, whatever the request says."""

    name = "CertificateRequestIdentity"

    @only_for(api.REQUESTS.group_resource, on=(CREATE,))
    async def mutate(self, request: AdmissionRequest) -> None:
        if not isinstance(spec := request.subject.get("spec"), dict):
            return
        user = request.user
        extra = {key: list(values) for key, values in user.extra.items()}
        for field, value in {
            "username": user.name,
            "uid": user.uid,
            "groups": list(user.groups),
            "extra": extra,
        }.items():
            if value:
                spec[field] = value
            else:
                spec.pop(field, None)


class RequestController:
    """A request to an external issuer only gets an event, as its status belongs to that issuer's controller."""

    def __init__(self, informers: InformerFactory, events: EventRecorder) -> None:
        self._client = informers.client
        self._events = events
        self._requests = informers.informer(api.REQUESTS)
        self.runner = Runner("cert-manager-requests", self._reconcile, self._client.clock)
        self.runner.watch(self._requests)

    async def _reconcile(self, key: str) -> None:
        request = self._requests.store.get(key)
        if request is None or (request.get("status") or {}).get("conditions"):
            return
        if (request["spec"].get("issuerRef") or {}).get("group") not in (None, "", api.GROUP):
            self._events.warning(request, "NotApproved", _NOT_APPROVED)
            return
        now = self._client.clock.now()
        failed = conditions.make("Ready", "False", "Failed", _NOT_SIGNED, now)
        approved = conditions.make("Approved", "True", api.GROUP, f"Approved by {api.STAND_IN}", now)
        status = {"conditions": [approved, failed], "failureTime": meta.rfc3339(now)}
        await write_status(self._client, self._requests, request, status)
        self._events.warning(request, "Failed", _NOT_SIGNED)
