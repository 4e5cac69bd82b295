"""Lets each run of a Compose service that is a Job begin with the files of the last, as an exited container does.

Every run is a new pod, often of a new Job. They are one lineage by a random name in the template, which stays until
the service changes or is removed. The node gives each new pod the files of one that has ended.
"""

import uuid

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.docker_annotations import FILES_LINEAGE, KEEP_FILES, annotation
from sextant._shared.kube.kinds.projects import REVISION_ANNOTATION, SERVICE_ANNOTATION


def name_job_files(job: JSONObject, live: JSONObject | None, *, runs_again: bool) -> None:
    """Annotate the template of ``job``, which is about to be applied over ``live`` or, with ``runs_again``, instead."""
    if not annotation(job, SERVICE_ANNOTATION):
        return
    template = job["spec"]["template"]
    if not annotation(template, KEEP_FILES):
        return
    name = str(uuid.uuid4())
    if live and annotation(live["spec"]["template"], REVISION_ANNOTATION) == annotation(template, REVISION_ANNOTATION):
        name = annotation(live["spec"]["template"], FILES_LINEAGE) or (name if runs_again else "")
    if name:  # a template without one cannot be changed
        template["metadata"]["annotations"][FILES_LINEAGE] = name
