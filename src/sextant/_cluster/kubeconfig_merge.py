"""Merging the cluster's kubeconfig into another without name collisions."""

import base64
from collections.abc import Collection
from pathlib import Path

from cryptography import x509

from sextant._cluster.layout import Layout
from sextant._cluster.merged_kubeconfigs import remember_merge
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.kubeconfig import Kubeconfig, load_file, merge_into

NAME, USER = "sextant", "admin"
_AUTHORITY = "certificate-authority-data"


def merge_cluster(layout: Layout, target: Path) -> str:
    """Add the local cluster to the kubeconfig file ``target`` as its current context, and return the context's name.

    An existing entry with the same CA is updated under its existing name.
    """
    own = load_file(layout.kubeconfig)
    existing = load_file(target) if presence.is_file(target) else Kubeconfig()
    cluster = own.clusters[NAME]
    known = [name for name, one in existing.clusters.items() if one.get(_AUTHORITY) == cluster[_AUTHORITY]]
    name = known[0] if known else _free(NAME, existing.clusters.keys() | existing.contexts.keys(), layout.root.name)
    context = existing.contexts.get(name) or {}
    user = str(context.get("user") or "") if known else ""
    if user in existing.users and _subject(existing.users[user]) != _subject(own.users[USER]):
        user = ""  # the context has been given to somebody else, whose credentials stay
    user = user or _free(USER, existing.users.keys(), layout.root.name)
    renamed = Kubeconfig(
        clusters={name: cluster},
        users={user: own.users[USER]},
        contexts={name: {**own.contexts.get(NAME, {}), **context, "cluster": name, "user": user}},
        current_context=name,
    )
    merge_into(target, renamed)
    remember_merge(layout, target)
    return name


def _subject(user: JSONObject) -> x509.Name | None:
    """Return the subject of a user entry's client certificate, or None."""
    try:
        return x509.load_pem_x509_certificate(base64.b64decode(user.get("client-certificate-data") or "")).subject
    except ValueError:
        return None


def _free(wanted: str, taken: Collection[str], suffix: str) -> str:
    """Return a kubeconfig entry name that is not in ``taken``: ``WANTED``, ``WANTED-SUFFIX`` or ``WANTED-SUFFIX-N``."""
    candidates = [wanted, f"{wanted}-{suffix}", *(f"{wanted}-{suffix}-{number}" for number in range(2, 1000))]
    return next(name for name in candidates if name not in taken)
