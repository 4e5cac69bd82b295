"""Sextant's own annotations of Ingresses, and the objects that the gateway's installer makes for the mesh."""

from typing import Final

STAND_IN: Final = "sextant.dev/nginx-stand-in"
"""With ``false``, the bundled gateway leaves an Ingress of the class ``nginx`` alone."""
SHARED_SECRET_FIRST: Final = "sextant.dev/shared-tls-secret"  # noqa: S105 - a name
"""With ``true``, a TLS Secret of the root namespace precedes its namesake beside the Ingress."""
SHARED_WITH: Final = "sextant.dev/shared-with"
"""On a TLS Secret of the root namespace: the namespaces whose Ingresses may use it, with commas, or ``*`` for all."""
SHARED_HOSTS: Final = "sextant.dev/shared-hosts"
"""With ``true``, other namespaces may add rules to those hosts of an Ingress that its namespace owns."""
DEFAULT_CERTIFICATE: Final = "istio-ingressgateway-default-certificate"
"""The Secret of the root namespace that the gateway presents for hosts without a certificate."""
LOCALHOST_SERVICE: Final = "istio-ingressgateway-localhost"
"""The Service that gives the local ports and names of Ingresses to a gateway that a user has installed."""
