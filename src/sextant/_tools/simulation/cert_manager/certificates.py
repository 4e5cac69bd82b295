"""The controller of Certificates: it keeps a key and a current certificate in the Secret of each.

The Secret has a digest of its data and of the spec that it was issued for. A certificate is issued when that digest
no longer matches, when renewal is due, or when ``cmctl renew`` sets the condition Issuing. As in cert-manager, a new
key of the CA alone does not cause that, and the Secret outlives its Certificate.
"""

import base64
import hashlib

import msgspec
from cryptography import x509

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import SECRETS
from sextant._systems.kubernetes.controllers import conditions
from sextant._tools.simulation.cert_manager import api, signing
from sextant._tools.simulation.cert_manager.issuers import IssuerController, write_status

_DIGEST = "simulation.sextant.dev/issued-for"
_FIELD_MANAGER = "cert-manager-certificates-issuing"
_DATA_KEYS = ("tls.crt", "tls.key", "ca.crt")


class CertificateController:
    def __init__(self, informers: InformerFactory, issuers: IssuerController) -> None:
        self._client = informers.client
        self._clock = informers.client.clock
        self._issuers = issuers
        self._certificates = informers.informer(api.CERTIFICATES)
        self._secrets = informers.informer(SECRETS)
        self.runner = Runner("cert-manager-certificates", self._reconcile, self._clock)
        self.runner.watch(self._certificates, self._sharing_secret_with)
        self.runner.watch(self._secrets, lambda secret: self._writing_to(meta.namespace(secret), meta.name(secret)))
        for resource in (api.ISSUERS, api.CLUSTER_ISSUERS):
            self.runner.watch(informers.informer(resource), lambda _: self._certificates.store.keys())

    def _writing_to(self, namespace: str, secret_name: str) -> list[str]:
        """Return the keys of the Certificates that name a Secret."""
        neighbours = [one for one in self._certificates.store.list() if meta.namespace(one) == namespace]
        return [meta.key_of(one) for one in neighbours if api.secret_name_of(one) == secret_name]

    def _sharing_secret_with(self, certificate: JSONObject) -> list[str]:
        return self._writing_to(meta.namespace(certificate), api.secret_name_of(certificate))

    async def _reconcile(self, key: str) -> Result | None:
        certificate = self._certificates.store.get(key)
        if certificate is None or meta.deletion_timestamp(certificate):
            return None
        try:
            return await self._keep_current(certificate)
        except api.NotReadyError as error:
            await self._report(certificate, "False", error.reason, str(error), {})
            return None
        except StatusError as error:
            if error.code in {403, 422}:  # as for a quota, or an immutable Secret; a retry follows
                await self._report(certificate, "False", "Failed", f"The Secret was not written: {error}", {})
            raise

    async def _keep_current(self, certificate: JSONObject) -> Result:
        spec = api.spec_of(certificate, api.CertificateSpec)
        secret = self._secrets.store.get(f"{meta.namespace(certificate)}/{spec.secret_name}")
        self._check_owner(certificate, secret)
        data = {name: api.secret_value(secret, name) for name in _DATA_KEYS}
        status = certificate.get("status") or {}
        revision = status.get("revision", 0)
        is_requested = conditions.is_true(status.get("conditions"), "Issuing")
        is_intact = secret is not None and meta.annotations(secret).get(_DIGEST) == _digest(spec, data)
        if is_requested or not is_intact or _renewal_time(spec, data) <= self._clock.now():
            data = self._issue(spec, meta.namespace(certificate), data["tls.key"])
            revision += 1
        wanted = _secret(certificate, spec, data, secret)
        written = await self._client.apply(SECRETS, wanted, field_manager=_FIELD_MANAGER, force=True)
        await self._secrets.wait_for(meta.resource_version(written))

        leaf = x509.load_pem_x509_certificate(data["tls.crt"])
        renewal_time = _renewal_time(spec, data)
        fields = {
            "notBefore": meta.rfc3339(leaf.not_valid_before_utc.timestamp()),
            "notAfter": meta.rfc3339(leaf.not_valid_after_utc.timestamp()),
            "renewalTime": meta.rfc3339(renewal_time),
            "revision": revision or 1,
        }
        await self._report(certificate, "True", "Ready", "Certificate is up to date and has not expired", fields)
        return Result(after=max(renewal_time - self._clock.now(), 1))

    def _check_owner(self, certificate: JSONObject, secret: JSONObject | None) -> None:
        """Refuse a Secret that another Certificate keeps, since the two would overwrite each other without end."""
        owner = meta.annotations(secret).get(api.CERTIFICATE_NAME) if secret else None
        rivals = set(self._sharing_secret_with(certificate)) - {meta.key_of(certificate)}
        if f"{meta.namespace(certificate)}/{owner}" in rivals:
            raise api.NotReadyError("IncorrectCertificate", f"The Secret was issued for the Certificate {owner}")

    def _issue(self, spec: api.CertificateSpec, namespace: str, former_key: bytes) -> dict[str, bytes]:
        authority = self._issuers.authority(spec.issuer_ref, namespace)
        now = self._clock.now()
        begin = min(now, SystemClock().now())  # TLS checks by the machine's clock, which does not skip ahead
        try:
            key = signing.private_key(spec.private_key, former_key)
            return signing.issue(spec, key, authority, begin, now + spec.duration_seconds)
        except ValueError as error:
            raise api.NotReadyError("Failed", f"The certificate cannot be issued: {error}") from error

    async def _report(self, certificate: JSONObject, status: str, reason: str, message: str, more: JSONObject) -> None:
        current = api.ready_conditions(certificate, status, reason, message, self._clock.now())
        if status == "True":
            current = conditions.without(current, "Issuing")
        await write_status(self._client, self._certificates, certificate, {"conditions": current, **more})


def _digest(spec: api.CertificateSpec, data: dict[str, bytes]) -> str:
    key = spec.private_key
    issued_for = [
        [spec.common_name, spec.subject, spec.dns_names, spec.ip_addresses, spec.uris, spec.email_addresses],
        [spec.is_ca, spec.usages, spec.duration_seconds, key.algorithm, key.size, key.encoding],
        [spec.issuer_ref.name, spec.issuer_ref.kind or "Issuer"],
    ]
    return hashlib.sha256(msgspec.json.encode([issued_for, data], order="sorted")).hexdigest()


def _renewal_time(spec: api.CertificateSpec, data: dict[str, bytes]) -> float:
    leaf = x509.load_pem_x509_certificate(data["tls.crt"])
    return leaf.not_valid_after_utc.timestamp() - spec.renew_before_seconds


def _secret(
    certificate: JSONObject, spec: api.CertificateSpec, data: dict[str, bytes], live: JSONObject | None
) -> JSONObject:
    """Return the Secret to apply. It is refused if ``live`` has changed, so old data never undoes a deletion."""
    annotations = {
        api.CERTIFICATE_NAME: meta.name(certificate),
        f"{api.GROUP}/issuer-name": spec.issuer_ref.name,
        f"{api.GROUP}/issuer-kind": spec.issuer_ref.kind,
        f"{api.GROUP}/issuer-group": spec.issuer_ref.group,
        f"{api.GROUP}/common-name": spec.common_name,
        f"{api.GROUP}/alt-names": ",".join(spec.dns_names),
        f"{api.GROUP}/ip-sans": ",".join(spec.ip_addresses),
        f"{api.GROUP}/uri-sans": ",".join(spec.uris),
        _DIGEST: _digest(spec, data),
    }
    metadata = {
        "name": spec.secret_name,
        "namespace": meta.namespace(certificate),
        "labels": spec.secret_template.labels | {"controller.cert-manager.io/fao": "true"},
        "annotations": spec.secret_template.annotations | annotations,
    }
    if live:
        metadata |= {"uid": meta.uid(live), "resourceVersion": meta.resource_version(live)}
    return {
        "metadata": metadata,
        "type": live["type"] if live else "kubernetes.io/tls",
        "data": {name: base64.b64encode(value).decode() for name, value in data.items()},
    }
