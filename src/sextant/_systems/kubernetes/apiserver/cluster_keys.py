"""Checks that all API servers on a shared store have the same certificate authorities and token signing key.

Otherwise one server would reject the tokens and certificates of another. The first server records fingerprints of its
public keys; see docs/format/machines.md.
"""

from pathlib import Path
from typing import Final

import msgspec

from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._systems.etcd.engine import Compare, CompareResult, CompareTarget, PutRequest, RangeRequest, TxnRequest
from sextant._systems.kubernetes.apiserver.pki.credentials import Credentials
from sextant._systems.kubernetes.apiserver.pki.rotation import fingerprint, fingerprints, load_record
from sextant._systems.kubernetes.apiserver.server import ApiServer

KEY: Final = b"/sextant/cluster-keys/v1"
_PUBLISHED: Final = {"ca.crt": "client-ca-file", "front-proxy-ca.crt": "requestheader-client-ca-file"}

Fingerprints = dict[str, list[str]]


class ForeignKeysError(SextantError):
    """An API server's CAs or token signing key differ from those recorded in the shared store."""


async def require_cluster_keys(server: ApiServer, credentials: Credentials, directory: Path) -> None:
    """Check that this server's CAs and token signing key are those recorded in the shared store.

    The first server records its own. A renewed CA matches, because its bundle still holds the previous one.
    Keys that a rotation has retired leave the record, so that a server which still has them no longer starts.
    ``directory`` is where the keys came from, and is named in the error.

    Raises:
        ForeignKeysError: they differ; nothing has been written.

    """
    own = {
        "ca.crt": fingerprints(credentials.client_authority),
        "front-proxy-ca.crt": fingerprints(credentials.front_proxy.authority),
        "sa.key": [fingerprint(credentials.signing_key.public_key())],
    }
    retired = set(load_record(directory).retired)
    while True:
        entry = next(iter((await server.engine.range(RangeRequest(KEY))).kvs), None)
        recorded = _decoded(entry.value) if entry else await _published(server)
        known = {name: sorted(set(keys) - retired) for name, keys in recorded.items()}
        if differing := [name for name in own if known.get(name) and set(known[name]).isdisjoint(own[name])]:
            raise ForeignKeysError(
                f"the cluster in this store has other keys than {directory} ({', '.join(differing)}): replace that "
                "directory with a copy of the one of the cluster's first control plane, or after a rotation run "
                "'sextant certs import', and start again"
            )
        merged = known | {name: sorted({*own[name], *known.get(name, ())}) for name in own}
        if entry and merged == recorded:
            return
        unchanged = Compare(KEY, CompareTarget.MOD, CompareResult.EQUAL, entry.mod_revision if entry else 0)
        record = TxnRequest((unchanged,), (PutRequest(KEY, msgspec.json.encode(merged)),))
        if (await server.engine.txn(record)).succeeded:
            return


def _decoded(value: bytes) -> Fingerprints:
    try:
        return msgspec.json.decode(value, type=Fingerprints)
    except msgspec.DecodeError as error:
        raise SextantError(f"the store's key {KEY.decode()} is damaged ({error}): delete it") from error


async def _published(server: ApiServer) -> Fingerprints:
    """Return the CA fingerprints from the extension-apiserver-authentication ConfigMap.

    They are used if the store has no key record yet, as after a migration from an embedded store.
    """
    try:
        found = await server.registry.store_of("", "configmaps").get(
            "kube-system", "extension-apiserver-authentication"
        )
    except StatusError as error:
        if error.code != 404:
            raise
        return {}
    data = found.get("data") or {}
    return {name: fingerprints(data.get(member, "").encode()) for name, member in _PUBLISHED.items()}
