"""The resource types of Tekton Triggers with their CRDs, and Sextant's own ``GitPoller``."""

from sextant._cluster.addons.pipelines.model import schemas
from sextant._cluster.addons.pipelines.model.schemas import ANY, OPEN, TEXT, list_of, named, object_of, one_of
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import ResourceType

GROUP = "triggers.tekton.dev"
EVENTLISTENERS = ResourceType(GROUP, "v1beta1", "eventlisteners", "EventListener")
TRIGGERS = ResourceType(GROUP, "v1beta1", "triggers", "Trigger")
BINDINGS = ResourceType(GROUP, "v1beta1", "triggerbindings", "TriggerBinding")
CLUSTERBINDINGS = ResourceType(GROUP, "v1beta1", "clustertriggerbindings", "ClusterTriggerBinding", namespaced=False)
TEMPLATES = ResourceType(GROUP, "v1beta1", "triggertemplates", "TriggerTemplate")
GITPOLLERS = ResourceType("triggers.sextant.dev", "v1alpha1", "gitpollers", "GitPoller")

_BINDING = object_of(params=named("value!"))
_TEMPLATE = object_of(params=named("description default"), resourcetemplates=list_of(OPEN))
_TRIGGER = {
    "serviceAccountName": TEXT,
    "interceptors": list_of(
        object_of("name", ref=object_of("name! kind apiVersion"), params=list_of(object_of("name! value!", value=ANY)))
    ),
    "bindings": list_of(object_of("name value ref apiversion", kind=one_of(BINDINGS.kind, CLUSTERBINDINGS.kind))),
    "template": object_of("ref apiversion", spec=_TEMPLATE),
}
_TRIGGER_LIST = list_of(object_of("name triggerRef", **_TRIGGER))
_SPECS = {
    EVENTLISTENERS: object_of("serviceAccountName", triggers=_TRIGGER_LIST, labelSelector=OPEN, resources=OPEN),
    TRIGGERS: object_of("name", **_TRIGGER),
    BINDINGS: _BINDING,
    CLUSTERBINDINGS: _BINDING,
    TEMPLATES: _TEMPLATE,
    GITPOLLERS: object_of("url! interval serviceAccountName", refs=list_of(TEXT), triggers=_TRIGGER_LIST),
}
KINDS = tuple(_SPECS)
_SHORT_NAMES = {EVENTLISTENERS: "el", TRIGGERS: "tri", BINDINGS: "tb", CLUSTERBINDINGS: "ctb", TEMPLATES: "tt"}
_PLACES = {EVENTLISTENERS: ("Address", ".status.address.url"), GITPOLLERS: ("URL", ".spec.url")}


def definition(resource: ResourceType) -> JSONObject:
    names = {"categories": ["tekton", "tekton-triggers"]}
    names |= {"shortNames": [_SHORT_NAMES[resource]]} if resource in _SHORT_NAMES else {}
    ready = [
        (title, f'.status.conditions[?(@.type=="Ready")].{key}')
        for title, key in (("Ready", "status"), ("Reason", "reason"))
    ]
    paths = [_PLACES[resource], *ready] if resource in _PLACES else []
    columns = [{"name": title, "type": "string", "jsonPath": path} for title, path in paths]
    versions = dict.fromkeys((resource.version, "v1alpha1"), _SPECS[resource])
    return schemas.custom_resource_definition(resource, versions, names, columns)
