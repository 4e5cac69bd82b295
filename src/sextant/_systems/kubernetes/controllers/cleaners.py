"""Cleaners of credentials that are no longer needed: old certificate requests and unused legacy tokens.

Upstream counterparts: ``pkg/controller/certificates/cleaner`` and ``legacy_serviceaccount_token_cleaner.go``.
"""

import base64

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CERTIFICATESIGNINGREQUESTS, CONFIGMAPS, PODS, SECRETS, SERVICEACCOUNTS
from sextant._shared.kube.client.rest import DeleteOptions, Selection
from sextant._shared.kube.kinds.podreferences import references_of
from sextant._systems.kubernetes.controllers import accounttokens
from sextant._systems.kubernetes.controllers.context import ControllerContext

_HOUR, _DAY, _YEAR = 3600.0, 86400.0, 365 * 86400.0
TRACKING = "kube-apiserver-legacy-service-account-token-tracking"
LAST_USED, INVALID_SINCE = "kubernetes.io/legacy-token-last-used", "kubernetes.io/legacy-token-invalid-since"


class CertificateRequestCleaner:
    """Deletes each CertificateSigningRequest at its ``request_deadline``."""

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._clock = context.client, context.clock
        requests = context.informers.informer(CERTIFICATESIGNINGREQUESTS)
        self._requests = requests.store
        self.runner = Runner("certificatesigningrequest-cleaner", self.sync, context.clock)
        self.runner.watch(requests)

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        request = self._requests.get(key)
        if request is None:
            return None
        if (left := request_deadline(request) - self._clock.now()) > 0:
            return Result(after=left)
        options = DeleteOptions(resource_version=meta.resource_version(request))
        await self._client.delete(CERTIFICATESIGNINGREQUESTS, key, options=options)
        return None


def request_deadline(request: JSONObject) -> float:
    """Return the Unix time at which a CertificateSigningRequest is deleted.

    That is an hour after it was denied, failed, or approved and issued; otherwise a day after its approval or creation.
    An expired certificate is kept for the hour too, as upstream looks only hourly.
    """
    status, created = request.get("status") or {}, request["metadata"]["creationTimestamp"]
    kept_for = {"Denied": _HOUR, "Failed": _HOUR, "Approved": _HOUR if status.get("certificate") else _DAY}
    deadlines = [
        meta.parse_rfc3339(condition.get("lastUpdateTime") or created) + kept_for[condition["type"]]
        for condition in status.get("conditions") or ()
        if condition["type"] in kept_for
    ]
    return min(deadlines, default=meta.parse_rfc3339(created) + _DAY)


class LegacyTokenCleaner:
    """Invalidates auto-generated ServiceAccount tokens after a year without use, and deletes them a year later.

    Only Kubernetes before 1.24 generated such tokens, and only kube-apiserver accepts them and records their use.
    """

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._clock = context.client, context.clock
        informers = context.informers
        secrets = informers.informer(SECRETS, selection=Selection(fields=f"type={accounttokens.TYPE}"))
        accounts, pods = informers.informer(SERVICEACCOUNTS), informers.informer(PODS)
        self._secrets, self._accounts, self._pods = secrets.store, accounts.store, pods.lister
        self._needed = (accounts, pods)
        self.runner = Runner("legacy-serviceaccount-token-cleaner", self.sync, context.clock)
        self.runner.watch(secrets, when=lambda _old, new: new is not None and _is_legacy(new))

    async def run(self) -> None:
        for informer in self._needed:
            await informer.wait_synced()
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        secret = self._secrets.get(key)
        if secret is None or meta.deletion_timestamp(secret):
            return None
        labels, a_year_ago = meta.labels(secret), _date(self._clock.now() - _YEAR)
        last_used = max(secret["metadata"]["creationTimestamp"][:10], labels.get(LAST_USED, ""))
        if last_used >= a_year_ago or not self._is_abandoned(secret) or not await self._is_tracked_before(a_year_ago):
            return Result(after=_DAY)
        name, namespace, version = meta.name(secret), meta.namespace(secret), meta.resource_version(secret)
        if INVALID_SINCE not in labels:
            marked = {"resourceVersion": version, "labels": {INVALID_SINCE: _date(self._clock.now())}}
            await self._client.patch(SECRETS, name, {"metadata": marked}, namespace)
        elif labels[INVALID_SINCE] < a_year_ago:
            await self._client.delete(SECRETS, name, namespace, options=DeleteOptions(resource_version=version))
        return Result(after=_DAY)

    def _is_abandoned(self, secret: JSONObject) -> bool:
        """Whether the Secret is auto-generated, which means that its account lists it, and no pod refers to it."""
        name, namespace = meta.name(secret), meta.namespace(secret)
        account = self._accounts.get(accounttokens.account_of(secret)) or {}
        is_generated = any(listed.get("name") == name for listed in account.get("secrets") or ())
        pods = self._pods.list(namespace)
        return is_generated and not any(("secrets", namespace, name) in references_of(pod) for pod in pods)

    async def _is_tracked_before(self, date: str) -> bool:
        tracking = await find(self._client, CONFIGMAPS, TRACKING, "kube-system") or {}
        return bool((tracking.get("data") or {}).get("since", date) < date)


def _date(unix_seconds: float) -> str:
    return meta.rfc3339(unix_seconds)[:10]


def _is_legacy(secret: JSONObject) -> bool:
    """Whether a Secret holds a legacy token. The use of other tokens is not recorded, so they would look unused."""
    try:
        _, payload, _ = base64.b64decode((secret.get("data") or {}).get("token", "")).split(b".")
        claims = orjson.loads(base64.urlsafe_b64decode(payload + b"=="))
    except ValueError:
        return False
    return isinstance(claims, dict) and claims.get("iss") == "kubernetes/serviceaccount"
