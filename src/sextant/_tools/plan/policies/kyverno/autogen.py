"""Kyverno's autogen: a rule for pods also judges the pod templates of workloads, by a rewrite of its text."""

import re
from typing import Any

import orjson

from sextant._tools.plan.policies.model import Request

TEMPLATE = "spec.template"
JOB_TEMPLATE = "spec.jobTemplate.spec.template"
_TEMPLATE_PATHS = {
    "daemonsets.apps": TEMPLATE,
    "deployments.apps": TEMPLATE,
    "replicasets.apps": TEMPLATE,
    "statefulsets.apps": TEMPLATE,
    "replicationcontrollers": TEMPLATE,
    "jobs.batch": TEMPLATE,
    "cronjobs.batch": JOB_TEMPLATE,
}
_POD_FIELD = re.compile(r"(object|oldObject)\.(spec|metadata)")
_POD_FIELD_BUT_NAMESPACE = re.compile(r"(object|oldObject)\.(spec|metadata(?!\.namespace\b))")


def template_path(request: Request) -> str | None:
    """Return where the request's object has its pod template, if it is one of the workloads."""
    return _TEMPLATE_PATHS.get(request.resource.group_resource)


def rewritten(part: Any, path: str, *, keeps_namespace: bool) -> Any:
    """Return a part of a policy in which ``object.spec`` has become ``object.PATH.spec``, and likewise the metadata."""
    field = _POD_FIELD_BUT_NAMESPACE if keeps_namespace else _POD_FIELD
    return orjson.loads(field.sub(rf"\1.{path}.\2", orjson.dumps(part).decode())) if path else part
