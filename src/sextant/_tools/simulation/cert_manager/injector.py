"""The CA injector: it fills in the ``caBundle`` fields of objects whose annotations ask for it."""

import base64

from cryptography import x509

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, SECRETS, ResourceType
from sextant._shared.kube.client.rest import WriteOptions
from sextant._tools.simulation.cert_manager import api
from sextant._tools.simulation.cert_manager.signing import pem_bundle

_ADMISSION = "admissionregistration.k8s.io"
INJECTABLE = (
    ResourceType(_ADMISSION, "v1", "mutatingwebhookconfigurations", "MutatingWebhookConfiguration", namespaced=False),
    ResourceType(
        _ADMISSION, "v1", "validatingwebhookconfigurations", "ValidatingWebhookConfiguration", namespaced=False
    ),
    ResourceType("apiregistration.k8s.io", "v1", "apiservices", "APIService", namespaced=False),
    CUSTOMRESOURCEDEFINITIONS,
)
_FROM_SECRET = f"{api.GROUP}/inject-ca-from-secret"
_FROM_CERTIFICATE = f"{api.GROUP}/inject-ca-from"
_FROM_API_SERVER = f"{api.GROUP}/inject-apiserver-ca"
_GRACE_SECONDS = 10
"""Helm creates a chart's Certificate last, so a source that is missing for a moment is not reported."""
_WRITE = WriteOptions(field_manager="cert-manager-cainjector")


class _NoSourceError(Exception):
    """An annotation names something that gives no CA."""


class Injector:
    """The controller of one of the ``INJECTABLE`` resources. An event says why an object gets no CA."""

    def __init__(
        self, informers: InformerFactory, resource: ResourceType, api_server_ca: bytes, events: EventRecorder
    ) -> None:
        self._client = informers.client
        self._api_server_ca = api_server_ca
        self._events = events
        self._targets = informers.informer(resource)
        self._certificates = informers.informer(api.CERTIFICATES)
        self._secrets = informers.informer(SECRETS)
        self.runner = Runner(f"cainjector-{resource.plural}", self._reconcile, self._client.clock)
        self.runner.watch(self._targets)
        for sources in (self._certificates, self._secrets):
            self.runner.watch(sources, self._reading_near)

    def _reading_near(self, source: JSONObject) -> list[str]:
        """Return the targets whose CA comes from the namespace of ``source``."""
        names = []
        for target in self._targets.store.list():
            annotations = meta.annotations(target)
            key = annotations.get(_FROM_SECRET) or annotations.get(_FROM_CERTIFICATE, "")
            if key.startswith(f"{meta.namespace(source)}/"):
                names.append(meta.name(target))
        return names

    async def _reconcile(self, name: str) -> Result | None:
        target = self._targets.store.get(name)
        if target is None or meta.deletion_timestamp(target):
            return None
        try:
            ca = self._ca_for(meta.annotations(target))
        except _NoSourceError as error:
            age = self._client.clock.now() - meta.parse_rfc3339(target["metadata"]["creationTimestamp"])
            if age < _GRACE_SECONDS:
                return Result(after=_GRACE_SECONDS)
            self._events.warning(target, "CANotInjected", str(error))
            return None
        if ca:
            await self._inject(target, ca)
        return None

    async def _inject(self, target: JSONObject, ca: bytes) -> None:
        changed = meta.clone(target)
        for holder in _bundle_holders(changed):
            bundle = _merged(base64.b64decode(holder.get("caBundle") or ""), ca, self._client.clock.now())
            holder["caBundle"] = base64.b64encode(bundle).decode()
        if changed != target:
            await self._client.update(self._targets.resource, changed, options=_WRITE)

    def _ca_for(self, annotations: dict[str, str]) -> bytes:
        """Return the CA that the annotations ask for. It is empty if they ask for none, or it is still being issued."""
        if _FROM_SECRET in annotations:
            return self._ca_of_secret(annotations[_FROM_SECRET])
        if _FROM_CERTIFICATE in annotations:
            return self._ca_of_certificate(annotations[_FROM_CERTIFICATE])
        return self._api_server_ca if annotations.get(_FROM_API_SERVER) == "true" else b""

    def _ca_of_secret(self, key: str) -> bytes:
        if (secret := self._secrets.store.get(key)) is None:
            raise _NoSourceError(f"{_FROM_SECRET}: no Secret has the NAMESPACE/NAME {key!r}")
        if meta.annotations(secret).get(api.ALLOW_INJECTION) != "true":
            raise _NoSourceError(f'Secret {key} lacks the annotation {api.ALLOW_INJECTION}: "true"')
        if not (ca := api.secret_value(secret, "ca.crt")):
            raise _NoSourceError(f"Secret {key} has no ca.crt")
        return ca

    def _ca_of_certificate(self, key: str) -> bytes:
        if (certificate := self._certificates.store.get(key)) is None:
            raise _NoSourceError(f"{_FROM_CERTIFICATE}: no Certificate has the NAMESPACE/NAME {key!r}")
        secret = self._secrets.store.get(f"{meta.namespace(certificate)}/{api.secret_name_of(certificate)}")
        if secret is None or meta.annotations(secret).get(api.CERTIFICATE_NAME) != meta.name(certificate):
            return b""
        return api.secret_value(secret, "ca.crt")


def _bundle_holders(target: JSONObject) -> list[JSONObject]:
    """Return the parts of an object that have the field ``caBundle``."""
    if target["kind"] == "APIService":
        return [target["spec"]]
    if target["kind"] == "CustomResourceDefinition":
        conversion = target["spec"].get("conversion") or {}
        return [conversion["webhook"]["clientConfig"]] if conversion.get("strategy") == "Webhook" else []
    return [webhook["clientConfig"] for webhook in target.get("webhooks") or ()]


def _merged(bundle: bytes, ca: bytes, now: float) -> bytes:
    """Add a CA to a bundle. Former CAs stay until they expire, since a server may not have its new certificate yet."""
    try:
        former = x509.load_pem_x509_certificates(bundle)
        added = x509.load_pem_x509_certificates(ca)
    except ValueError:  # the bundle is empty, or a placeholder
        return ca
    kept = [old for old in former if old in added or old.not_valid_after_utc.timestamp() >= now]
    missing = [new for new in added if new not in kept]
    return pem_bundle(kept + missing) if missing or kept != former else bundle
