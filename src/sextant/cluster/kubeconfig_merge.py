"""A cluster's kubeconfig among those of others: every cluster, user and context keeps a name of its own."""

import base64
from collections.abc import Collection
from pathlib import Path

from cryptography import x509

from sextant.client.kubeconfig import Kubeconfig, load_file, merge_into
from sextant.cluster.layout import Layout
from sextant.foundation.jsonio import JSONObject

NAME, USER = "sextant", "admin"
_AUTHORITY = "certificate-authority-data"


def merge_cluster(layout: Layout, target: Path) -> str:
    """Add the cluster to ``target`` and make it current there; returns the name of its context.

    One that is there already, known by its authority, is renewed under the name that it has.
    """
    own = load_file(layout.kubeconfig)
    existing = load_file(target) if target.is_file() else Kubeconfig()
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
    return name


def _subject(user: JSONObject) -> x509.Name | None:
    """Whom the certificate inside a user's entry names, None where there is none."""
    try:
        return x509.load_pem_x509_certificate(base64.b64decode(user.get("client-certificate-data") or "")).subject
    except ValueError:
        return None


def _free(wanted: str, taken: Collection[str], suffix: str) -> str:
    """Return the name, else one with the data directory's, else a numbered one."""
    candidates = [wanted, f"{wanted}-{suffix}", *(f"{wanted}-{suffix}-{number}" for number in range(2, 1000))]
    return next(name for name in candidates if name not in taken)
