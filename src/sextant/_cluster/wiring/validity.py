"""Whether the cluster's certificates are valid by this machine's clock."""

from collections.abc import Iterator
from pathlib import Path

from cryptography import x509

from sextant._cluster.layout import Layout
from sextant._systems.kubernetes.apiserver.pki.certificates import clock_problem


def certificates(layout: Layout) -> Iterator[tuple[Path, x509.Certificate]]:
    """Yield each certificate file of the cluster with its first certificate; damaged files are passed over."""
    for path in sorted(layout.pki.glob("*.crt")):
        try:
            yield path, x509.load_pem_x509_certificates(path.read_bytes())[0]
        except ValueError:
            continue  # a leaf is issued again, and a damaged authority is reported by the control plane


def validity_problem(layout: Layout, now: float) -> str:
    """Return an error message if an expired or not yet valid certificate blocks all clients at ``now``, else ""."""
    found = {path.name: certificate for path, certificate in certificates(layout)}
    if "ca.crt" in found and (problem := clock_problem(found["ca.crt"], now)):
        return problem
    for name in ("ca.crt", "apiserver.crt", "admin.crt"):
        if name in found and (end := found[name].not_valid_after_utc).timestamp() < now:
            return f"the certificate {layout.pki / name} expired on {end:%Y-%m-%d %H:%M} UTC and has not been renewed"
    return ""
