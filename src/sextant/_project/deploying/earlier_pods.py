"""Keeps the pods of a Compose service that an earlier release has deployed, until the service itself changes.

Any change of a pod template replaces the pods, and loses their files. Two changes come from releases, not from the
user: 0.3.0 has added annotations, and 0.4.0 has given built services a longer default stop time. If nothing else
differs, the template stays. The pods that exist get the annotations directly.
"""

import copy
from collections.abc import Collection, Iterable, Sequence
from http import HTTPStatus

from sextant._project.deploying.applying import revision_of
from sextant._project.manifests.workloads import mark_objects
from sextant.api import docker_annotations as docker
from sextant.api._projects import PROJECT_LABEL, REVISION_ANNOTATION, SERVICE_ANNOTATION, ProjectService
from sextant.apimachinery import meta
from sextant.apimachinery.status import suppress_status
from sextant.client._projects import list_services
from sextant.client.resources import PODS
from sextant.client.rest import RestClient
from sextant.foundation.jsonio import JSONObject

_STANDS_FOR = "sextant.dev/stands-for-revision"
"""On a workload with an earlier release's pod template: the revision that it would have now."""
_STOP_TIME = "terminationGracePeriodSeconds"
_EARLIER_STOP_SECONDS = 2
_EARLIER_SETTINGS = (docker.FILL_VOLUMES, docker.SHARED_FOLDERS, docker.USER, docker.STOP_SIGNAL, docker.FILE_OWNERS)


async def keep_earlier_pods(
    client: RestClient, objects: Sequence[JSONObject], project: str, namespace: str, defaulted: Collection[str] = ()
) -> None:
    """Give the unchanged services among the marked ``objects`` the pod templates that they have in the cluster.

    ``defaulted`` names the built services that have no ``stop_grace_period``.
    """
    workloads = (obj for obj in objects if obj["kind"] in ("Deployment", "Job"))
    wanted = {meta.name(obj): obj for obj in workloads if SERVICE_ANNOTATION in meta.annotations(obj)}
    services = await list_services(client, project, namespace) if wanted else []
    keep_earlier_stop_times(objects, services, defaulted)
    for service in services:
        obj = wanted.get(meta.name(service.workload))
        if (
            not obj
            or obj["kind"] != "Deployment"
            or not (template := _earlier_template(obj, service.workload, objects))
        ):
            continue
        annotations = meta.annotations(obj["spec"]["template"])
        added = {key: value for key, value in annotations.items() if key not in meta.annotations(template)}
        obj["metadata"]["annotations"][_STANDS_FOR] = revision_of(obj)
        obj["spec"]["template"] = template
        for replica in service.current_replicas:
            with suppress_status(HTTPStatus.NOT_FOUND):
                await client.patch(PODS, meta.name(replica.pod), {"metadata": {"annotations": added}}, namespace)


def keep_earlier_stop_times(
    objects: Sequence[JSONObject], services: Iterable[ProjectService], defaulted: Collection[str]
) -> None:
    """Leave the earlier default stop time to the ``defaulted`` among the live ``services`` that are unchanged."""
    wanted = {(obj["kind"], meta.name(obj)): obj for obj in objects if meta.name(obj) in defaulted}
    for service in services:
        obj = wanted.get((service.workload["kind"], meta.name(service.workload)))
        if obj and service.template["spec"].get(_STOP_TIME) == _EARLIER_STOP_SECONDS:
            _set_earlier_stop_time(obj, service.workload, objects)


def _set_earlier_stop_time(obj: JSONObject, live: JSONObject, objects: Sequence[JSONObject]) -> None:
    """Give ``obj`` the earlier default stop time, if ``live`` was made from just that."""
    earlier = copy.deepcopy(obj)
    template = earlier["spec"]["template"]
    template["spec"][_STOP_TIME] = _EARLIER_STOP_SECONDS
    del template["metadata"]["annotations"][REVISION_ANNOTATION]
    if not template["metadata"]["annotations"]:  # the hash tells empty from absent
        del template["metadata"]["annotations"]
    _mark(earlier, objects)
    if revision_of(earlier) == revision_of(live) or _earlier_template(earlier, live, objects):
        obj["spec"]["template"] = template


def _mark(workload: JSONObject, objects: Sequence[JSONObject]) -> None:
    configuration = [other for other in objects if other["kind"] in ("ConfigMap", "Secret")]
    mark_objects([workload, *configuration], meta.labels(workload)[PROJECT_LABEL])


def _earlier_template(obj: JSONObject, live: JSONObject, objects: Sequence[JSONObject]) -> JSONObject | None:
    """Return the template of ``obj`` without the later annotations, if ``live`` was made from just that."""
    marks = meta.annotations(live)
    if SERVICE_ANNOTATION in marks and marks.get(_STANDS_FOR) != revision_of(obj):
        return None
    earlier = copy.deepcopy(obj)
    template: JSONObject = earlier["spec"]["template"]
    known = {*meta.annotations(live["spec"]["template"]), *_EARLIER_SETTINGS} - {REVISION_ANNOTATION}
    annotations = template["metadata"].pop("annotations")
    kept = {key: value for key, value in annotations.items() if key in known or not key.startswith("sextant.dev/")}
    bare = template["metadata"]
    for metadata in (bare | {"annotations": kept}, *([] if kept else [bare])):  # the hash tells empty from absent
        template["metadata"] = metadata
        _mark(earlier, objects)
        if revision_of(earlier) == revision_of(live):
            return template
    return None
