"""The controller of Issuers and ClusterIssuers: it reports whether each can sign."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.controller.runner import Runner
from sextant._shared.kube.client.resources import SECRETS
from sextant._shared.kube.client.rest import RestClient
from sextant._tools.simulation.cert_manager import api
from sextant._tools.simulation.cert_manager.signing import Authority, load_authority

CLUSTER_RESOURCE_NAMESPACE = "cert-manager"
"""Where the Secrets of ClusterIssuers are."""


class IssuerController:
    """The key of an Issuer is NAMESPACE/NAME, and that of a ClusterIssuer is NAME."""

    def __init__(self, informers: InformerFactory) -> None:
        self._client = informers.client
        self._issuers = informers.informer(api.ISSUERS)
        self._cluster_issuers = informers.informer(api.CLUSTER_ISSUERS)
        self._secrets = informers.informer(SECRETS)
        self.runner = Runner("cert-manager-issuers", self._reconcile, self._client.clock)
        for informer in (self._issuers, self._cluster_issuers):
            self.runner.watch(informer)
        self.runner.watch(self._secrets, self._issuers_near)

    def authority(self, reference: api.IssuerRef, namespace: str) -> Authority | None:
        """Return the CA of a Certificate's issuer, or None for a self-signed one. Raise NotReadyError without one."""
        kind = reference.kind or "Issuer"
        key = f"{namespace}/{reference.name}" if kind == "Issuer" else reference.name
        issuer = self._informer_of(key).store.get(key)
        if issuer is None:
            raise api.NotReadyError("IssuerNotFound", f"{kind} {key} does not exist")
        try:
            return self._authority_of(issuer)
        except api.NotReadyError as error:
            raise api.NotReadyError("IssuerNotReady", f"{kind} {key} is not ready: {error}") from error

    def _informer_of(self, key: str) -> SharedInformer:
        return self._issuers if "/" in key else self._cluster_issuers

    def _issuers_near(self, secret: JSONObject) -> list[str]:
        issuers = [*self._issuers.store.list(), *self._cluster_issuers.store.list()]
        return [meta.key_of(issuer) for issuer in issuers if _secret_namespace(issuer) == meta.namespace(secret)]

    async def _reconcile(self, key: str) -> None:
        informer = self._informer_of(key)
        if (issuer := informer.store.get(key)) is None:
            return
        try:
            is_ca = self._authority_of(issuer) is not None
            ready = ("True", "KeyPairVerified", "Signing CA verified") if is_ca else ("True", "IsReady", "")
        except api.NotReadyError as error:
            ready = ("False", error.reason, str(error))
        conditions = api.ready_conditions(issuer, *ready, self._client.clock.now())
        await write_status(self._client, informer, issuer, {"conditions": conditions})

    def _authority_of(self, issuer: JSONObject) -> Authority | None:
        spec = api.spec_of(issuer, api.IssuerSpec)
        if spec.ca is None:
            return None
        key = f"{_secret_namespace(issuer)}/{spec.ca.secret_name}"
        if (secret := self._secrets.store.get(key)) is None:
            raise api.NotReadyError("ErrGetKeyPair", f"Secret {key} does not exist")
        try:
            return load_authority(*(api.secret_value(secret, name) for name in ("tls.crt", "tls.key", "ca.crt")))
        except ValueError as error:
            raise api.NotReadyError("ErrInvalidKeyPair", f"Secret {key}: {error}") from error


async def write_status(client: RestClient, informer: SharedInformer, obj: JSONObject, fields: JSONObject) -> None:
    """Set fields of an object's status, and wait until the cache has them."""
    status = obj.get("status") or {}
    if status | fields == status:
        return
    patch = {"metadata": {"uid": meta.uid(obj)}, "status": fields}
    written = await client.patch(informer.resource, meta.name(obj), patch, meta.namespace(obj), subresource="status")
    await informer.wait_for(meta.resource_version(written))


def _secret_namespace(issuer: JSONObject) -> str:
    return meta.namespace(issuer) or CLUSTER_RESOURCE_NAMESPACE
