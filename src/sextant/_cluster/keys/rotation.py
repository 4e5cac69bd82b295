"""Makes a cluster's next keys, and checks those that another control plane has made.

A routine rotation keeps trusting the former CA, which vouches for the new one, so workers follow by themselves. After a
leak the former keys can vouch for nothing. So new private keys travel in a file and never through the cluster, and
after a revocation workers learn the CA from the hash in a new join command.
"""

import secrets

import msgspec
from cryptography import x509

from sextant._cluster.keys.encryption import lost_keys, with_new_key
from sextant._cluster.keys.journal import CROSS_CERTIFICATE, KEY_FILES, RECORD, KeySet, finish_installation
from sextant._cluster.layout import Layout
from sextant._cluster.settings import load_settings
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.reporting import CommandError, report_warning
from sextant._systems.kubernetes.apiserver.persistence.ciphers import read_encryption_config
from sextant._systems.kubernetes.apiserver.pki.certificates import (
    load_pair,
    load_private_key,
    new_authority,
    new_key,
    private_key_pem,
    public_key_pem,
)
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._systems.kubernetes.apiserver.pki.rotation import (
    RotationRecord,
    cross_sign,
    fingerprint,
    fingerprints,
    load_record,
)
from sextant._systems.mesh.ca.authority import Authority

_ENCRYPTION = "encryption.yaml"


def next_keys(layout: Layout, *, revoke: bool, everything: bool) -> KeySet:
    """Return the cluster's keys with a new CA. With ``everything``, all keys are new and the former ones revoked."""
    finish_installation(layout)
    clock = SystemClock()
    pki = ClusterPKI(layout.pki, clock, trusts_clock=True)
    pki.front_proxy_authority()  # it is dated anew as well, if it begins in the future
    pki.service_account_key()
    former = pki.authority()
    present = _present_files(layout)
    authority = new_authority("kubernetes", clock.now())
    files = present | {"pki/ca.crt": authority.certificate_pem, "pki/ca.key": authority.key_pem, CROSS_CERTIFICATE: b""}
    if everything:
        files |= _other_keys(layout, present, clock.now())
    elif not revoke:
        files["pki/ca.crt"] += former.certificate_pem
        files[CROSS_CERTIFICATE] = cross_sign(authority.certificate, former)
    record = load_record(layout.pki)
    retired = {*record.retired, *_trusted(present)} - _trusted(files)
    generation = secrets.token_hex(8) if everything else record.token_generation
    revoked = sorted(retired) if revoke or everything else record.revoked
    files[RECORD] = msgspec.json.encode(RotationRecord(1, sorted(retired), generation, revoked))
    return KeySet(1, files)


def require_successor(layout: Layout, keys: KeySet) -> None:
    """Raise unless ``keys`` are this machine's, or have come from them by rotations."""
    finish_installation(layout)
    present = _present_files(layout)
    try:
        load_pair(keys.files["pki/ca.crt"], keys.files["pki/ca.key"])
        record = msgspec.json.decode(keys.files[RECORD], type=RotationRecord)
    except (ValueError, msgspec.DecodeError) as error:
        raise CommandError(f"the keys are damaged: {error}") from error
    own = fingerprint(load_private_key(present["pki/ca.key"]).public_key())
    if own not in (*fingerprints(keys.files["pki/ca.crt"]), *record.retired):
        raise CommandError(f"the keys are of another cluster than {layout.root}, or older than those that it has")
    if lost := lost_keys(present.get(_ENCRYPTION, b""), keys.files.get(_ENCRYPTION, b"")):
        raise CommandError(
            f"{layout.root / _ENCRYPTION} has keys that the rotating machine lacks ({', '.join(lost)}): move it away, "
            "import, and add them to that file on every control plane"
        )


def _present_files(layout: Layout) -> dict[str, bytes]:
    if presence.has_settings(layout.root / _ENCRYPTION):
        read_encryption_config(layout.root / _ENCRYPTION)  # raises if it is malformed
    names = [name for name in KEY_FILES if presence.exists(layout.root / name)]
    settings = load_settings(layout)
    if settings is None or not settings.ha:  # an external etcd has a CA that is not ours to replace
        names = [name for name in names if not name.startswith("pki/etcd/")]
    return {name: (layout.root / name).read_bytes() for name in names}


def _trusted(files: dict[str, bytes]) -> set[str]:
    """Return the fingerprints of the keys that API servers compare with each other."""
    signer = fingerprint(load_private_key(files["pki/sa.key"]).public_key())
    return {signer, *fingerprints(files["pki/ca.crt"]), *fingerprints(files["pki/front-proxy-ca.crt"])}


def _other_keys(layout: Layout, present: dict[str, bytes], now: float) -> dict[str, bytes]:
    signer = new_key()
    files = {"pki/sa.key": private_key_pem(signer), "pki/sa.pub": public_key_pem(signer.public_key())}
    for stem, subject in (("pki/front-proxy-ca", "front-proxy-ca"), ("pki/etcd/ca", "etcd-ca")):
        if f"{stem}.key" in present:
            pair = new_authority(subject, now)
            files |= {f"{stem}.crt": pair.certificate_pem, f"{stem}.key": pair.key_pem}
    if _ENCRYPTION in present:
        files[_ENCRYPTION] = with_new_key(present[_ENCRYPTION])
    if "mesh/ca-cert.pem" in present:
        files |= _mesh_root(layout, x509.load_pem_x509_certificate(present["mesh/ca-cert.pem"]), now)
    return files


def _mesh_root(layout: Layout, root: x509.Certificate, now: float) -> dict[str, bytes]:
    directory = layout.root / "mesh"
    further_files = (directory / name for name in ("cert-chain.pem", "root-cert.pem", "ca-crl.pem"))
    has_more_files = any(map(presence.exists, further_files))
    if has_more_files or [part.oid for part in root.subject] != [x509.NameOID.ORGANIZATION_NAME]:
        report_warning(f"the mesh's CA in {directory} is your own, and stays: replace it on every control plane")
        return {}
    (trust_domain,) = root.subject
    return {f"mesh/{name}": content for name, content in Authority.create(str(trust_domain.value), now).files.items()}
