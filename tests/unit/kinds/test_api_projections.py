"""Sources of projected volumes, as upstream's ``validateProjectionSources`` judges them."""

import pytest

from sextant._shared.kube.apimachinery.field import Path
from sextant._shared.kube.kinds.strategies.volumes import check_volumes

VALID = {
    "podCertificate": {"signerName": "example.com/a", "keyType": "ED25519", "keyPath": "key"},
    "clusterTrustBundle": {"name": "example.com:a:b", "path": "ca"},
    "serviceAccountToken": {"path": "token", "expirationSeconds": 600},
}


@pytest.mark.parametrize(
    ("kind", "change", "said"),
    [
        ("podCertificate", {"maxExpirationSeconds": 3599}, "if provided, maxExpirationSeconds must be >= 3600"),
        ("podCertificate", {"maxExpirationSeconds": 7862401}, "must be <= 7862400"),
        ("podCertificate", {"maxExpirationSeconds": 86401, "signerName": "kubernetes.io/a"}, "must be <= 86400"),
        ("podCertificate", {"keyType": "DSA"}, "Unsupported value"),
        ("podCertificate", {"keyPath": ""}, "specify at least one of"),
        ("podCertificate", {"keyPath": "ca"}, "conflicting duplicate paths"),
        ("clusterTrustBundle", {"signerName": "example.com/a"}, "only one of name and signerName"),
        ("clusterTrustBundle", {"name": None}, "either name or signerName"),
        ("clusterTrustBundle", {"labelSelector": {}}, "labelSelector must be unset"),
        ("clusterTrustBundle", {"path": "..data"}, "must not start with '..'"),
        ("serviceAccountToken", {"path": "a/../b"}, "must not contain '..'"),
        ("serviceAccountToken", {"expirationSeconds": 1 << 33}, "larger than 2^32 seconds"),
    ],
)
def test_one_mistake_is_one_error(kind, change, said):
    sources = [{name: source | change if name == kind else source} for name, source in VALID.items()]
    (error,), _ = check_volumes({"volumes": [{"name": "v", "projected": {"sources": sources}}]}, Path("spec"))
    assert said in str(error)
