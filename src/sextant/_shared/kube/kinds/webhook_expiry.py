"""The expiry of a webhook configuration, which an operator's local run keeps postponing while it lives."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta

EXPIRES_AT = "sextant.dev/expires-at"
LIFETIME_SECONDS = 60.0


def has_expired(configuration: JSONObject, now: float) -> bool:
    """Whether the annotation names a time before ``now``. Without a valid one, a configuration never expires."""
    try:
        return meta.parse_rfc3339(meta.annotations(configuration)[EXPIRES_AT]) < now
    except KeyError, ValueError:
        return False
