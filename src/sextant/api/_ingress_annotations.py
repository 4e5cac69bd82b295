"""Sextant's own annotations of Ingresses."""

from typing import Final

STAND_IN: Final = "sextant.dev/nginx-stand-in"
"""With ``false``, the bundled gateway leaves an Ingress of the class ``nginx`` alone."""
SHARED_SECRET_FIRST: Final = "sextant.dev/shared-tls-secret"  # noqa: S105 - a name
"""With ``true``, a TLS Secret of the root namespace precedes its namesake beside the Ingress."""
