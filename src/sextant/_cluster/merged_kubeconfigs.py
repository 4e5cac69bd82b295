"""Renewing the administrator's certificate in the kubeconfig files that the cluster's was merged into."""

import base64
import contextlib
import hashlib
import logging
import os
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature

from sextant._cluster.layout import Layout
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.kubeconfig import load_file, write

_AUTHORITY = "certificate-authority-data"
_CERTIFICATE = "client-certificate-data"
_KEY = "client-key-data"

logger = logging.getLogger("sextant.supervisor")


def remember_merge(layout: Layout, target: Path) -> None:
    link = _links(layout) / hashlib.sha256(bytes(target.absolute())).hexdigest()[:16]
    link.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    if not link.is_symlink():
        link.symlink_to(target.absolute())


def renew_merged(layout: Layout) -> None:
    """Update the remembered files, and the default one, into which earlier releases merged without a record."""
    candidates = list(_links(layout).glob("*"))
    with contextlib.suppress(RuntimeError):  # a user without a home
        candidates.append(Path.home() / ".kube" / "config")
    for candidate in candidates:
        target = Path(os.path.realpath(candidate))
        try:
            if target.is_file() and _renew(layout, target):
                logger.info("the cluster's credentials in %s were renewed", target)
        except (SextantError, OSError) as error:
            logger.warning("the cluster's credentials in %s are not renewed: %s", target, error)


def _renew(layout: Layout, target: Path) -> bool:
    """Replace older certificates of the same user from the same CA key, and nothing else. Return whether any was."""
    own = load_file(layout.kubeconfig)
    context = own.contexts.get(own.current_context, {})
    own_user = own.users.get(context.get("user", ""), {})
    own_cluster = own.clusters.get(context.get("cluster", ""), {})
    current = _certificate(own_user, _CERTIFICATE)
    authority = _certificate(own_cluster, _AUTHORITY)
    if current is None or authority is None:
        return False
    merged = load_file(target)
    outdated = [user for user in merged.users.values() if _precedes(user, current, authority)]
    if not outdated:
        return False
    if target.stat().st_uid != os.geteuid():  # a certificate is public, and must not earn its holder the key
        raise SextantError("the file is another user's")
    for user in outdated:
        user.update({field: own_user[field] for field in (_CERTIFICATE, _KEY)})
    for cluster in merged.clusters.values():
        trusted = _certificate(cluster, _AUTHORITY)
        if trusted is not None and trusted.public_key() == authority.public_key():  # the CA may have been extended
            cluster[_AUTHORITY] = own_cluster[_AUTHORITY]
    write(target, merged)
    return True


def _precedes(user: JSONObject, current: x509.Certificate, authority: x509.Certificate) -> bool:
    held = _certificate(user, _CERTIFICATE)
    if held is None or held.subject != current.subject or held.not_valid_after_utc >= current.not_valid_after_utc:
        return False
    try:
        held.verify_directly_issued_by(authority)
    except InvalidSignature, ValueError, TypeError:
        return False
    return True


def _certificate(entry: JSONObject, field: str) -> x509.Certificate | None:
    try:
        return x509.load_pem_x509_certificate(base64.b64decode(entry.get(field) or ""))
    except ValueError, TypeError:
        return None


def _links(layout: Layout) -> Path:
    return layout.run / "merged-kubeconfigs"
