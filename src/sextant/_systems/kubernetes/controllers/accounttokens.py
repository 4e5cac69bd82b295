"""The token controller: populates Secrets of type ``kubernetes.io/service-account-token``.

The token is bound to its Secret and is invalid once that is deleted. Upstream counterpart:
``pkg/controller/serviceaccount/tokens_controller.go``.
"""

import base64
from collections.abc import Iterable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import SECRETS, SERVICEACCOUNTS
from sextant._shared.kube.client.rest import DeleteOptions, Selection
from sextant._systems.kubernetes.controllers.context import ControllerContext

TYPE = "kubernetes.io/service-account-token"
NAME, UID = "kubernetes.io/service-account.name", "kubernetes.io/service-account.uid"
# The longest that the API server gives: such a token is meant to last as long as its secret.
LIFETIME_SECONDS = 1 << 32


def account_of(secret: JSONObject) -> str:
    return f"{secret['metadata']['namespace']}/{annotations(secret).get(NAME, '')}"


class TokenSecretController:
    """Populates service-account token Secrets, and deletes those whose account no longer exists."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._authority = context.config.root_ca
        accounts = context.informers.informer(SERVICEACCOUNTS)
        secrets = context.informers.informer(SECRETS, selection=Selection(fields=f"type={TYPE}"))
        self._accounts, self._secrets = accounts.store, secrets.store
        self._secrets.add_index("account", lambda secret: [account_of(secret)])
        self.runner = Runner("serviceaccount-token", self.sync, context.clock)
        self.runner.watch(secrets)
        self.runner.watch(accounts, self._secrets_of)

    async def run(self) -> None:
        await self.runner.run()

    def _secrets_of(self, account: JSONObject) -> Iterable[str]:
        metadata = account["metadata"]
        owner = f"{metadata['namespace']}/{metadata['name']}"
        return [
            f"{metadata['namespace']}/{secret['metadata']['name']}"
            for secret in self._secrets.by_index("account", owner)
        ]

    async def sync(self, key: str) -> Result | None:
        secret = self._secrets.get(key)
        if secret is None or secret["metadata"].get("deletionTimestamp"):
            return None
        uid = annotations(secret).get(UID)
        account = await self._account(secret, uid)
        if account is None or (uid and uid != account["metadata"]["uid"]):
            await self._delete(secret)
        elif not uid or not (secret.get("data") or {}).get("token"):
            await self._fill(secret, account)
        return None

    async def _account(self, secret: JSONObject, uid: str | None) -> JSONObject | None:
        """Return the ServiceAccount that a token Secret belongs to, or None if it does not exist.

        ``uid`` is the account UID that the Secret expects, if any. The API server is asked if the cache lacks the
        account or has one with another UID.
        """
        found = self._accounts.get(account_of(secret))
        if found is not None and uid in {None, found["metadata"]["uid"]}:
            return found
        name = annotations(secret).get(NAME, "")
        return await find(self._client, SERVICEACCOUNTS, name, secret["metadata"]["namespace"])

    async def _fill(self, secret: JSONObject, account: JSONObject) -> None:
        metadata, owner = secret["metadata"], account["metadata"]
        bound = {"apiVersion": "v1", "kind": "Secret", "name": metadata["name"], "uid": metadata["uid"]}
        order = {"spec": {"expirationSeconds": LIFETIME_SECONDS, "boundObjectRef": bound}}
        answer = await self._client.post_subresource(SERVICEACCOUNTS, owner["name"], "token", order, owner["namespace"])
        texts = {
            "token": answer["status"]["token"],
            "ca.crt": self._authority,
            "namespace": metadata["namespace"],
        }
        data = {key: base64.b64encode(text.encode()).decode() for key, text in texts.items() if text}
        marked = {**metadata, "annotations": {**annotations(secret), UID: owner["uid"]}}
        await self._client.update(
            SECRETS, {**secret, "metadata": marked, "data": {**(secret.get("data") or {}), **data}}
        )

    async def _delete(self, secret: JSONObject) -> None:
        metadata = secret["metadata"]
        with suppress_status(404):
            options = DeleteOptions(uid=metadata["uid"])
            await self._client.delete(SECRETS, metadata["name"], metadata["namespace"], options=options)
