"""Tekton's resource types and their CRDs. The schemas validate every field that the controller reads."""

from sextant.client.resources import ResourceType
from sextant.foundation.jsonio import JSONObject

GROUP = "tekton.dev"
TASKS = ResourceType(GROUP, "v1", "tasks", "Task")
TASKRUNS = ResourceType(GROUP, "v1", "taskruns", "TaskRun")
PIPELINES = ResourceType(GROUP, "v1", "pipelines", "Pipeline")
PIPELINERUNS = ResourceType(GROUP, "v1", "pipelineruns", "PipelineRun")
STEPACTIONS = ResourceType(GROUP, "v1beta1", "stepactions", "StepAction")
KINDS = {resource_type.kind: resource_type for resource_type in (TASKS, TASKRUNS, PIPELINES, PIPELINERUNS, STEPACTIONS)}
MANAGED_BY, MANAGER = "app.kubernetes.io/managed-by", "sextant-pipelines"
VOLUME_SOURCES = ("configMap", "csi", "emptyDir", "persistentVolumeClaim", "projected", "secret", "volumeClaimTemplate")

_TEXT: JSONObject = {"type": "string"}
_FLAG = {"type": "boolean"}
_ANY: JSONObject = {"x-kubernetes-preserve-unknown-fields": True}
_OPEN = {"type": "object", **_ANY}
_COUNT = {"type": "integer", "minimum": 0, "maximum": 100}
_DURATION = {"x-kubernetes-int-or-string": True}


def _object(texts: str = "", /, **fields: JSONObject) -> JSONObject:
    """Return an object schema.

    ``texts`` lists string fields, separated by spaces; ``name!`` marks any field required.
    """
    required = [name[:-1] for name in texts.split() if name.endswith("!")]
    properties = dict.fromkeys(texts.replace("!", "").split(), _TEXT) | fields
    return {"type": "object", "properties": properties} | ({"required": required} if required else {})


def _list(items: JSONObject) -> JSONObject:
    return {"type": "array", "items": items, "maxItems": 1024}


def _named(texts: str = "", /, **fields: JSONObject) -> JSONObject:
    return _list(_object(f"name! {texts}", **fields))


def _one_of(*values: str) -> JSONObject:
    return _TEXT | {"enum": list(values)}


_TEXTS = _list(_TEXT)
_TYPE = _one_of("string", "array", "object")
_LABELS = {"type": "object", "additionalProperties": _TEXT}
_METADATA = _object(labels=_LABELS, annotations=_LABELS)
_PARAMS = _list(_object("name! value!", value=_ANY))
_DECLARED = _named("description", type=_TYPE, properties=_OPEN, default=_ANY, enum=_TEXTS)
_RESULTS = _named("description", type=_TYPE, properties=_OPEN, value=_ANY)
_REFERENCE = _object("name kind apiVersion resolver", params=_PARAMS)
_WHEN = _list(_object("input cel", operator=_one_of("in", "notin"), values=_TEXTS))
_ENV = _named("value", valueFrom=_OPEN)
_VOLUMES = _list(_object("name!") | _ANY)
_PROCESS = {
    **dict.fromkeys(("image", "workingDir"), _TEXT),
    **dict.fromkeys(("command", "args"), _TEXTS),
    "env": _ENV,
    "securityContext": _OPEN,
    "volumeMounts": _list(_object("name! mountPath!") | _ANY),
}
_CONTAINER = _PROCESS | {
    "imagePullPolicy": _TEXT,
    "computeResources": _OPEN,
    "envFrom": _list(_OPEN),
    "volumeDevices": _list(_OPEN),
}
_STEP = _CONTAINER | {"timeout": _DURATION, "ref": _REFERENCE, "params": _PARAMS, "results": _RESULTS, "when": _WHEN}
_STEP |= {"workspaces": _named("mountPath"), "stdoutConfig": _object("path!"), "stderrConfig": _object("path!")}
_TASK = {
    **dict.fromkeys(("displayName", "description"), _TEXT),
    "params": _DECLARED,
    "results": _RESULTS,
    "workspaces": _named("description mountPath", readOnly=_FLAG, optional=_FLAG),
    "steps": _list(_object("name displayName script onError", **_STEP)),
    "sidecars": _list(
        _object("name script", workspaces=_named("mountPath"), readinessProbe=_OPEN, **_CONTAINER) | _ANY
    ),
    "stepTemplate": _object(**_CONTAINER),
    "volumes": _VOLUMES,
}
_PIPELINE_TASKS = _named(
    "displayName description onError",
    taskRef=_REFERENCE,
    taskSpec=_object(metadata=_METADATA, **_TASK),
    pipelineRef=_REFERENCE,
    pipelineSpec=_OPEN,
    params=_PARAMS,
    matrix=_object(params=_PARAMS, include=_list(_object("name", params=_PARAMS))),
    workspaces=_named("workspace subPath"),
    when=_WHEN,
    runAfter=_TEXTS,
    retries=_COUNT,
    timeout=_DURATION,
)
_PIPELINE = _object(
    "displayName description",
    params=_DECLARED,
    results=_RESULTS,
    workspaces=_named("description", optional=_FLAG),
    **dict.fromkeys(("tasks", "finally"), _PIPELINE_TASKS),
)
_BINDINGS = _named(
    "subPath",
    **dict.fromkeys(VOLUME_SOURCES, _OPEN)
    | {"volumeClaimTemplate": _object("spec!", spec=_OPEN, metadata=_METADATA | _ANY) | _ANY},
)
_POD_TEMPLATE = _object(
    "dnsPolicy priorityClassName runtimeClassName schedulerName",
    env=_ENV,
    volumes=_VOLUMES,
    imagePullSecrets=_named(),
    **dict.fromkeys(("affinity", "dnsConfig", "nodeSelector", "securityContext"), _OPEN),
    **dict.fromkeys(("hostAliases", "tolerations", "topologySpreadConstraints"), _list(_OPEN)),
    **dict.fromkeys(("automountServiceAccountToken", "enableServiceLinks", "hostNetwork", "hostUsers"), _FLAG),
)
_EXECUTION = {
    "serviceAccountName": _TEXT,
    "podTemplate": _POD_TEMPLATE,
    "timeout": _DURATION,
    "computeResources": _OPEN,
    **dict.fromkeys(("stepSpecs", "sidecarSpecs"), _named(computeResources=_OPEN)),
}
_SPECS = {
    TASKS: _object(**_TASK),
    PIPELINES: _PIPELINE,
    STEPACTIONS: _object("description script", params=_DECLARED, results=_RESULTS, **_PROCESS),
    TASKRUNS: _object(
        "statusMessage",
        taskRef=_REFERENCE,
        taskSpec=_object(**_TASK),
        params=_PARAMS,
        workspaces=_BINDINGS,
        retries=_COUNT,
        status=_one_of("", "TaskRunCancelled", "TaskRunPending"),
        **_EXECUTION,
    ),
    PIPELINERUNS: _object(
        pipelineRef=_REFERENCE,
        pipelineSpec=_PIPELINE,
        params=_PARAMS,
        workspaces=_BINDINGS,
        status=_one_of("", "Cancelled", "CancelledRunFinally", "StoppedRunFinally", "PipelineRunPending"),
        timeouts=_object(**dict.fromkeys(("pipeline", "tasks", "finally"), _DURATION)),
        taskRunTemplate=_object("serviceAccountName", podTemplate=_POD_TEMPLATE),
        taskRunSpecs=_list(_object("pipelineTaskName!", metadata=_METADATA, **_EXECUTION)),
    ),
}
_SHORT_NAMES = {TASKRUNS: ["tr", "trs"], PIPELINERUNS: ["pr", "prs"]}
_COLUMNS = [
    {"name": "Succeeded", "type": "string", "jsonPath": '.status.conditions[?(@.type=="Succeeded")].status'},
    {"name": "Reason", "type": "string", "jsonPath": '.status.conditions[?(@.type=="Succeeded")].reason'},
    {"name": "StartTime", "type": "date", "jsonPath": ".status.startTime"},
    {"name": "CompletionTime", "type": "date", "jsonPath": ".status.completionTime"},
]


def definition(resource: ResourceType) -> JSONObject:
    schema = _object("spec!", spec=_SPECS[resource], status=_OPEN)
    version = {"name": resource.version, "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    names = {"kind": resource.kind, "plural": resource.plural, "categories": ["tekton", "tekton-pipelines"]}
    if resource in _SHORT_NAMES:
        version |= {"subresources": {"status": {}}, "additionalPrinterColumns": _COLUMNS}
        names["shortNames"] = _SHORT_NAMES[resource]
    older = [version | {"name": "v1alpha1", "storage": False}] if resource == STEPACTIONS else []
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": resource.group_resource, "labels": {MANAGED_BY: MANAGER}},
        "spec": {"group": GROUP, "scope": "Namespaced", "names": names, "versions": [version, *older]},
    }
