"""Lets each run of a Compose service that is a Job begin with the files of the last, as an exited container does.

Every run is a new pod, often of a new Job. They share a layer by a random name in the template, which stays until the
service changes or is removed. The layer lingers while one Job gives way to the next.
"""

import uuid

from sextant.api._projects import REVISION_ANNOTATION, SERVICE_ANNOTATION, wanted_replicas
from sextant.api.docker_annotations import FILES_LINGER, FILES_OF, KEEP_FILES, annotation
from sextant.foundation.jsonio import JSONObject


def name_job_files(job: JSONObject, live: JSONObject | None, *, runs_again: bool) -> None:
    """Annotate the template of ``job``, which is about to be applied over ``live`` or, with ``runs_again``, instead."""
    if not annotation(job, SERVICE_ANNOTATION):
        return
    template = job["spec"]["template"]
    if not annotation(template, KEEP_FILES) or wanted_replicas(job) != 1:
        return
    name = str(uuid.uuid4())
    if live and annotation(live["spec"]["template"], REVISION_ANNOTATION) == annotation(template, REVISION_ANNOTATION):
        would_overlap = runs_again and (live.get("status") or {}).get("active")
        if not would_overlap:
            name = annotation(live["spec"]["template"], FILES_OF)
    if name:  # a template without one cannot be changed
        template["metadata"]["annotations"] |= {FILES_OF: name, FILES_LINGER: "true"}
