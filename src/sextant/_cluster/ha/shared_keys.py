"""Hands the cluster's private keys to a joining control plane, like kubeadm's ``--upload-certs``.

They are encrypted into a Secret that one bootstrap token may read, and that is deleted with that token. The encryption
key is the last part of the control-plane token and never reaches the API server, so neither a node's token nor the
right to read Secrets reveals them. See docs/format/machines.md.
"""

import base64
import re
import secrets
from pathlib import PurePosixPath
from typing import Literal, NamedTuple

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from sextant._cluster.ha.member import MemberError, require_member
from sextant._cluster.keys.journal import CROSS_CERTIFICATE, RECORD
from sextant._cluster.layout import Layout
from sextant._cluster.settings import CLUSTER_CIDR, SERVICE_CIDR, ClusterSettings
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import make_dir, write_if_changed
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import ROLEBINDINGS, ROLES, SECRETS
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.mesh.ca.authority import FILES as MESH_CA_FILES
from sextant._systems.mesh.ca.authority import Authority
from sextant._systems.mesh.ca.storage import load_authority

NAMESPACE = "kube-system"
KEYS = (
    *(f"pki/{name}.{part}" for name in ("ca", "front-proxy-ca", "etcd/ca") for part in ("crt", "key")),
    *("pki/sa.key", "pki/sa.pub"),
)
CONFIGURATION = (
    *("admission.yaml", "audit-policy.yaml", "authentication.yaml", "encryption.yaml", "scheduler.yaml"),
    *("history.yaml", "mesh/config.yaml", "policies.yaml", "pipelines.yaml", "alertmanager.yaml"),
    *(f"mesh/{name}" for name in MESH_CA_FILES),
)
"""The optional files that must be the same on all control planes."""
_OPTIONAL = (*CONFIGURATION, RECORD, CROSS_CERTIFICATE)
_TOKEN = re.compile(r"([a-z0-9]{6})\.([a-z0-9]{16})\.([0-9a-f]{64})")
_NONCE_BYTES = 12
_RBAC = "rbac.authorization.k8s.io"
_HOW = "make one with 'sextant token create --control-plane' on a control plane"


class JoinToken(NamedTuple):
    """A control-plane token: a bootstrap token's id and secret, and the key that decrypts the bundle."""

    id: str
    secret: str
    key: bytes

    @classmethod
    def parse(cls, text: str) -> JoinToken:
        if (parts := _TOKEN.fullmatch(text)) is None:
            raise MemberError(f"this is not a control-plane token, and a node's token does not suffice: {_HOW}")
        return cls(parts[1], parts[2], bytes.fromhex(parts[3]))

    @property
    def bearer(self) -> str:
        """The part that is sent to the API server."""
        return f"{self.id}.{self.secret}"

    @property
    def text(self) -> str:
        return f"{self.bearer}.{self.key.hex()}"

    @property
    def object_name(self) -> str:
        return f"control-plane-keys-{self.id}"


class Bundle(msgspec.Struct, frozen=True):
    """What a joining control plane gets: files by relative path, etcd's addresses, systems and address ranges."""

    version: Literal[1]
    files: dict[str, bytes]
    members: list[str]
    without: tuple[str, ...]
    added: tuple[str, ...]
    cluster_cidr: str = CLUSTER_CIDR
    service_cidr: str = SERVICE_CIDR
    disabled: tuple[str, ...] = ()
    kubernetes_version: str = ""


async def collect(layout: Layout, settings: ClusterSettings) -> Bundle:
    """Gather the bundle. The mesh's CA is created if there is none yet, or each machine would later make its own."""
    member = require_member(layout)
    await load_authority(Authority.create("cluster.local", SystemClock().now()), layout.root / "mesh", None, "")
    names = [*KEYS, *(name for name in _OPTIONAL if presence.has_settings(layout.root / name))]
    files = {name: (layout.root / name).read_bytes() for name in names}
    members = [member.address, *member.peers.values()]
    ranges = settings.cluster_cidr, settings.service_cidr
    return Bundle(
        1,
        files,
        members,
        settings.without,
        settings.added,
        *ranges,
        settings.disabled,
        settings.kubernetes_version,
    )


def install(layout: Layout, bundle: Bundle) -> None:
    """Write the bundle's files into the data directory."""
    if unknown := bundle.files.keys() - {*KEYS, *_OPTIONAL}:
        raise MemberError(f"the cluster shares {min(unknown)!r}, which this version of Sextant does not know: upgrade")
    for name, content in bundle.files.items():
        make_dir(layout.root / PurePosixPath(name).parent)
        write_if_changed(layout.root / name, content)


def seal(bundle: Bundle, token: JoinToken) -> bytes:
    nonce = secrets.token_bytes(_NONCE_BYTES)
    return nonce + AESGCM(token.key).encrypt(nonce, msgspec.json.encode(bundle), token.id.encode())


def unseal(sealed: bytes, token: JoinToken) -> Bundle:
    try:
        plain = AESGCM(token.key).decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], token.id.encode())
    except (InvalidTag, ValueError) as error:
        raise MemberError("the token's last part does not decrypt the cluster's keys: copy it again") from error
    try:
        return msgspec.json.decode(plain, type=Bundle)
    except msgspec.DecodeError as error:
        raise MemberError(f"the cluster runs a version of Sextant that this one cannot join: {error}") from error


async def publish(client: RestClient, bundle: Bundle, token: JoinToken, owner: JSONObject) -> None:
    """Store the sealed bundle, and let the token read it. ``owner`` is the bootstrap token's Secret."""
    reference = {"apiVersion": "v1", "kind": "Secret", **{key: owner["metadata"][key] for key in ("name", "uid")}}
    name = token.object_name
    metadata = {"name": name, "ownerReferences": [reference]}
    rule = {"apiGroups": [""], "resources": ["secrets"], "resourceNames": [name], "verbs": ["get"]}
    binding = {
        "subjects": [{"apiGroup": _RBAC, "kind": "User", "name": f"system:bootstrap:{token.id}"}],
        "roleRef": {"apiGroup": _RBAC, "kind": "Role", "name": name},
    }
    data = {"bundle": base64.b64encode(seal(bundle, token)).decode()}
    await client.create(ROLES, {"metadata": metadata, "rules": [rule]}, NAMESPACE)
    await client.create(ROLEBINDINGS, {"metadata": metadata, **binding}, NAMESPACE)
    await client.create(SECRETS, {"metadata": metadata, "data": data}, NAMESPACE)


async def fetch(client: RestClient, token: JoinToken) -> Bundle:
    """Read and decrypt the bundle, with a client that has verified the server and presents ``token.bearer``."""
    try:
        secret = await client.get(SECRETS, token.object_name, NAMESPACE)
    except StatusError as error:
        if error.code not in (401, 403, 404):
            raise
        raise MemberError(
            f"the token {token.id} has expired, was deleted or is not for control planes: {_HOW}"
        ) from error
    return unseal(base64.b64decode(secret["data"]["bundle"]), token)
