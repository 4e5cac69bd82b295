"""Extracting trust anchors from ClusterTrustBundles. Upstream counterpart: kubelet's ``clustertrustbundle``."""

import base64
import binascii
import re
from collections.abc import Iterable, Mapping
from typing import Any

from sextant._shared.kube.apimachinery.labels import selector_from_label_selector

_BLOCK = re.compile(r"-----BEGIN CERTIFICATE-----(.*?)-----END CERTIFICATE-----", re.DOTALL)
_LINE = 64


def anchors(bundles: Iterable[Mapping[str, Any]]) -> bytes:
    """Return the bundles' certificates as normalised, deduplicated PEM."""
    certificates: set[bytes] = set()
    for bundle in bundles:
        for body in _BLOCK.findall((bundle.get("spec") or {}).get("trustBundle") or ""):
            try:
                certificates.add(base64.b64decode("".join(body.split()), validate=True))
            except binascii.Error:
                continue  # the API server takes none like this
    return b"".join(map(_pem, sorted(certificates)))


def _pem(data: bytes) -> bytes:
    text = base64.b64encode(data).decode()
    lines = [text[at : at + _LINE] for at in range(0, len(text), _LINE)]
    return "\n".join(["-----BEGIN CERTIFICATE-----", *lines, "-----END CERTIFICATE-----", ""]).encode()


def selected(
    bundles: Iterable[Mapping[str, Any]], signer: str, selector: dict[str, Any] | None
) -> list[Mapping[str, Any]]:
    """Return the signer's bundles that match the selector: all for an empty selector, none for a missing one.

    Raises:
        SelectorError: the selector is invalid.

    """
    wanted = selector_from_label_selector(selector)
    return [
        bundle
        for bundle in bundles
        if (bundle.get("spec") or {}).get("signerName") == signer
        and wanted.matches(bundle["metadata"].get("labels") or {})
    ]
