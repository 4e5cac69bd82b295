"""Tekton's resource types and their CRDs. The schemas validate every field that the controller reads."""

from sextant._cluster.addons.pipelines.model import schemas, v1beta1
from sextant._cluster.addons.pipelines.model.schemas import ANY, OPEN, TEXT, list_of, named, object_of, one_of
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.kinds import tekton

GROUP = "tekton.dev"
TASKS = ResourceType(GROUP, "v1", "tasks", "Task")
TASKRUNS = ResourceType(GROUP, "v1", "taskruns", "TaskRun")
PIPELINES = ResourceType(GROUP, "v1", "pipelines", "Pipeline")
PIPELINERUNS = ResourceType(GROUP, "v1", "pipelineruns", "PipelineRun")
STEPACTIONS = ResourceType(GROUP, "v1beta1", "stepactions", "StepAction")
KINDS = {resource_type.kind: resource_type for resource_type in (TASKS, TASKRUNS, PIPELINES, PIPELINERUNS, STEPACTIONS)}
MANAGED_BY, MANAGER = schemas.MANAGED_BY, schemas.MANAGER
is_own_definition = tekton.is_own_definition
VOLUME_SOURCES = ("configMap", "csi", "emptyDir", "persistentVolumeClaim", "projected", "secret", "volumeClaimTemplate")

_FLAG = {"type": "boolean"}
_COUNT = {"type": "integer", "minimum": 0, "maximum": 100}
_DURATION = {"x-kubernetes-int-or-string": True}
_TEXTS = list_of(TEXT)
_TYPE = one_of("string", "array", "object")
_LABELS = {"type": "object", "additionalProperties": TEXT}
_METADATA = object_of(labels=_LABELS, annotations=_LABELS)
_PARAMS = list_of(object_of("name! value!", value=ANY))
_DECLARED = named("description", type=_TYPE, properties=OPEN, default=ANY, enum=_TEXTS)
_RESULTS = named("description", type=_TYPE, properties=OPEN, value=ANY)
_REFERENCE = object_of("name kind apiVersion resolver", params=_PARAMS)
_WHEN = list_of(object_of("input cel", operator=one_of("in", "notin"), values=_TEXTS))
_ENV = named("value", valueFrom=OPEN)
_VOLUMES = list_of(object_of("name!") | ANY)
_PROCESS = {
    **dict.fromkeys(("image", "workingDir"), TEXT),
    **dict.fromkeys(("command", "args"), _TEXTS),
    "env": _ENV,
    "securityContext": OPEN,
    "volumeMounts": list_of(object_of("name! mountPath!") | ANY),
}
_CONTAINER = _PROCESS | {
    "imagePullPolicy": TEXT,
    "computeResources": OPEN,
    "envFrom": list_of(OPEN),
    "volumeDevices": list_of(OPEN),
}
_STEP = _CONTAINER | {"timeout": _DURATION, "ref": _REFERENCE, "params": _PARAMS, "results": _RESULTS, "when": _WHEN}
_STEP |= {"workspaces": named("mountPath"), "stdoutConfig": object_of("path!"), "stderrConfig": object_of("path!")}
_TASK = {
    **dict.fromkeys(("displayName", "description"), TEXT),
    "params": _DECLARED,
    "results": _RESULTS,
    "workspaces": named("description mountPath", readOnly=_FLAG, optional=_FLAG),
    "steps": list_of(object_of("name displayName script onError", **_STEP)),
    "sidecars": list_of(
        object_of("name script", workspaces=named("mountPath"), readinessProbe=OPEN, **_CONTAINER) | ANY
    ),
    "stepTemplate": object_of(**_CONTAINER),
    "volumes": _VOLUMES,
}
_PIPELINE_TASKS = named(
    "displayName description onError",
    taskRef=_REFERENCE,
    taskSpec=object_of(metadata=_METADATA, **_TASK),
    pipelineRef=_REFERENCE,
    pipelineSpec=OPEN,
    params=_PARAMS,
    matrix=object_of(params=_PARAMS, include=list_of(object_of("name", params=_PARAMS))),
    workspaces=named("workspace subPath"),
    when=_WHEN,
    runAfter=_TEXTS,
    retries=_COUNT,
    timeout=_DURATION,
)
_PIPELINE = object_of(
    "displayName description",
    params=_DECLARED,
    results=_RESULTS,
    workspaces=named("description", optional=_FLAG),
    **dict.fromkeys(("tasks", "finally"), _PIPELINE_TASKS),
)
_BINDINGS = named(
    "subPath",
    **dict.fromkeys(VOLUME_SOURCES, OPEN)
    | {"volumeClaimTemplate": object_of("spec!", spec=OPEN, metadata=_METADATA | ANY) | ANY},
)
_POD_TEMPLATE = object_of(
    "dnsPolicy priorityClassName runtimeClassName schedulerName",
    env=_ENV,
    volumes=_VOLUMES,
    imagePullSecrets=named(),
    **dict.fromkeys(("affinity", "dnsConfig", "nodeSelector", "securityContext"), OPEN),
    **dict.fromkeys(("hostAliases", "tolerations", "topologySpreadConstraints"), list_of(OPEN)),
    **dict.fromkeys(("automountServiceAccountToken", "enableServiceLinks", "hostNetwork", "hostUsers"), _FLAG),
)
_EXECUTION = {
    "serviceAccountName": TEXT,
    "podTemplate": _POD_TEMPLATE,
    "timeout": _DURATION,
    "computeResources": OPEN,
    **dict.fromkeys(("stepSpecs", "sidecarSpecs"), named(computeResources=OPEN)),
}
_SPECS = {
    TASKS: object_of(**_TASK),
    PIPELINES: _PIPELINE,
    STEPACTIONS: object_of("description script", params=_DECLARED, results=_RESULTS, **_PROCESS),
    TASKRUNS: object_of(
        "statusMessage",
        taskRef=_REFERENCE,
        taskSpec=object_of(**_TASK),
        params=_PARAMS,
        workspaces=_BINDINGS,
        retries=_COUNT,
        status=one_of("", "TaskRunCancelled", "TaskRunPending"),
        **_EXECUTION,
    ),
    PIPELINERUNS: object_of(
        pipelineRef=_REFERENCE,
        pipelineSpec=_PIPELINE,
        params=_PARAMS,
        workspaces=_BINDINGS,
        status=one_of("", "Cancelled", "CancelledRunFinally", "StoppedRunFinally", "PipelineRunPending"),
        timeouts=object_of(**dict.fromkeys(("pipeline", "tasks", "finally"), _DURATION)),
        taskRunTemplate=object_of("serviceAccountName", podTemplate=_POD_TEMPLATE),
        taskRunSpecs=list_of(object_of("pipelineTaskName!", metadata=_METADATA, **_EXECUTION)),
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
    spec, names = _SPECS[resource], {"categories": ["tekton", "tekton-pipelines"]}
    older = {"v1alpha1": spec} if resource == STEPACTIONS else {v1beta1.VERSION: v1beta1.widen(spec)}
    if is_run := resource in _SHORT_NAMES:
        names["shortNames"] = _SHORT_NAMES[resource]
    columns: list[JSONObject] = _COLUMNS if is_run else []
    return schemas.custom_resource_definition(resource, {resource.version: spec, **older}, names, columns)
