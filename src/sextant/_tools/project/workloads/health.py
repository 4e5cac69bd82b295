"""Translates a ``healthcheck``, over the image's ``HEALTHCHECK``, into probes.

As in Docker, an unhealthy container is not restarted. Its health decides whether it is ready only where another
service waits for it; elsewhere a failure is reported in the pod's events and has no effect on the pod.
"""

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.kinds.docker_annotations import UNHEALTHY_AFTER
from sextant._systems.containers.docker.model import health
from sextant._tools.project.containers.model import translate_service
from sextant._tools.project.manifests import workloads
from sextant._tools.project.workloads.service import Service

_FIELDS = ("Test", "Interval", "Timeout", "StartPeriod", "StartInterval", "Retries")
"""The fields of ``Healthcheck`` that probes express."""


def take_healthcheck(service: Service) -> JSONObject:
    """Return a service's ``healthcheck`` as it is written. It is final only once the image is known."""
    healthcheck = dict(service.unread.get("healthcheck", {}))
    for field in _FIELDS:
        service.take_field(f"Config.Healthcheck.{field}")
    return healthcheck


def add_health_probes(container: JSONObject, healthcheck: JSONMapping, image: JSONMapping, *, is_awaited: bool) -> None:
    """Set a container's probes from a service's ``healthcheck`` and its ``image``'s config, if either has a test."""
    if check := check_of(healthcheck, image):
        container.update(check.probes(decides_readiness=is_awaited))


def limit_start(template: JSONObject, healthcheck: JSONMapping, image: JSONMapping) -> None:
    """Tell the node when Docker would give up on a container whose awaited check has never passed."""
    if "startupProbe" in template["spec"]["containers"][0] and (check := check_of(healthcheck, image)):
        workloads.section(template, "metadata", "annotations")[UNHEALTHY_AFTER] = str(check.unhealthy_after_seconds)


def check_of(healthcheck: JSONMapping, image: JSONMapping) -> health.Check | None:
    """Return the check of a service's ``healthcheck`` over its ``image``'s config, if either has a test."""
    own = translate_service({"healthcheck": healthcheck}).get("Config.Healthcheck", {})
    return health.Check.of({"Healthcheck": health.inherit(own, image), "Shell": image.get("Shell")})
