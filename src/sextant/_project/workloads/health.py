"""Translates a ``healthcheck``, over the image's ``HEALTHCHECK``, into probes.

As in Docker, an unhealthy container is not restarted. Its health decides whether it is ready only where another
service waits for it; elsewhere a failure is reported in the pod's events and has no effect.
"""

from sextant._docker.model import health
from sextant._project.manifests import workloads
from sextant.api.docker_annotations import UNHEALTHY_AFTER
from sextant.foundation.go.durations import parse_nanoseconds
from sextant.foundation.jsonio import JSONMapping, JSONObject

_DURATION_KEYS = {
    "Interval": "interval",
    "Timeout": "timeout",
    "StartPeriod": "start_period",
    "StartInterval": "start_interval",
}


def add_health_probes(container: JSONObject, healthcheck: JSONMapping, image: JSONMapping, *, is_awaited: bool) -> None:
    """Set a container's probes from a service's ``healthcheck`` and its ``image``'s config, if either has a test."""
    if check := _check(healthcheck, image):
        container.update(check.probes(decides_readiness=is_awaited))


def limit_start(template: JSONObject, healthcheck: JSONMapping, image: JSONMapping) -> None:
    """Tell the node when Docker would give up on a container whose awaited check has never passed."""
    if "startupProbe" in template["spec"]["containers"][0] and (check := _check(healthcheck, image)):
        workloads.section(template, "metadata", "annotations")[UNHEALTHY_AFTER] = str(check.unhealthy_after_seconds)


def _check(healthcheck: JSONMapping, image: JSONMapping) -> health.Check | None:
    if healthcheck.get("disable"):
        return None
    own = {"Test": healthcheck.get("test"), "Retries": healthcheck.get("retries")}
    own |= {field: parse_nanoseconds(healthcheck.get(key, "0s")) for field, key in _DURATION_KEYS.items()}
    return health.Check.of({"Healthcheck": health.inherit(own, image), "Shell": image.get("Shell")})
