"""Revokes the tokens that Secrets hold, once after all keys were replaced. Whoever had the keys may have read them."""

from pathlib import Path
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._systems.etcd.engine import PutRequest, RangeRequest, TxnRequest
from sextant._systems.kubernetes.apiserver.pki.rotation import load_record
from sextant._systems.kubernetes.apiserver.server import ApiServer

_KEY: Final = b"/sextant/token-generation/v1"


async def revoke_former_tokens(server: ApiServer, pki_directory: Path) -> None:
    """Delete join tokens, and empty those of service accounts for their controller to fill. Call it before serving."""
    generation = load_record(pki_directory).token_generation.encode()
    if not generation:
        return
    done = await server.engine.range(RangeRequest(_KEY))
    if done.kvs and done.kvs[0].value == generation:
        return
    secrets = server.registry.store_of("", "secrets")
    for secret in (await secrets.list())["items"]:
        # Another server may be doing the same. An immutable Secret keeps a token whose signature is void.
        with suppress_status("NotFound"):
            if secret.get("type") == "bootstrap.kubernetes.io/token":
                await secrets.delete(meta.namespace(secret), meta.name(secret))
            elif secret.get("type") == "kubernetes.io/service-account-token" and not secret.get("immutable"):
                await secrets.update(meta.namespace(secret), meta.name(secret), _without_token)
    await server.engine.txn(TxnRequest(success=(PutRequest(_KEY, generation),)))


async def _without_token(secret: JSONObject | None) -> JSONObject:
    assert secret is not None
    (secret.get("data") or {}).pop("token", None)
    return secret
