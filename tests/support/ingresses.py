"""Ingresses and their Secrets in few words."""

import base64

from sextant._shared.foundation.clock import SystemClock
from sextant._systems.mesh.ca.authority import Authority

AUTHORITY = Authority.create("tests", SystemClock().now())
NGINX = "nginx.ingress.kubernetes.io/"


def _metadata(key):
    namespace, _, name = key.rpartition("/")
    return {"name": name, "namespace": namespace or "default"}


def ingress(key="site", path="/", *, kind="Prefix", host="a.test", to="other", tls="", by="istio", **annotations):
    """``tls`` names a Secret and ``by`` the class. ``use_regex="true"`` stands for that annotation of ingress-nginx."""
    entry = {"path": path, "pathType": kind, "backend": {"service": {"name": to, "port": {"number": 80}}}}
    spec = {"ingressClassName": by, "rules": [{"host": host, "http": {"paths": [entry]}}]}
    if tls:
        spec["tls"] = [{"hosts": [host], "secretName": tls}]
    named = {NGINX + name.replace("_", "-"): value for name, value in annotations.items()}
    metadata = _metadata(key) | {"annotations": named}
    return {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata, "spec": spec}


def secret(key, data):
    encoded = {name: base64.b64encode(text.encode()).decode() for name, text in data.items()}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": _metadata(key), "data": encoded}


def certificate(key, *hosts, age=0):
    pair = AUTHORITY.issue(list(hosts or ["a.test"]), SystemClock().now() - age)
    return secret(key, {"tls.crt": pair.chain, "tls.key": pair.key})


def annotated(manifest, name, value):
    """Add one of Sextant's own annotations."""
    manifest["metadata"].setdefault("annotations", {})[f"sextant.dev/{name}"] = value
    return manifest


def ingress_class(name="istio", controller="istio.io/ingress-controller"):
    """The default is the bundled gateway's."""
    metadata = {"name": name, "labels": {"app.kubernetes.io/managed-by": "sextant"} if name == "istio" else {}}
    spec = {"controller": controller}
    return {"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": metadata, "spec": spec}
