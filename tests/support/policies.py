"""Policies of Kyverno and Gatekeeper for tests of ``sextant plan``, and a way to ask for their verdicts."""

from sextant._shared.kube.client.resources import ResourceType
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.model import Snapshot
from sextant._tools.plan.policies.judge import Judge
from sextant._tools.plan.policies.model import Inventory, Request
from tests.support.plans import deployment, manifest

TAGGED = "object.spec.containers.all(c, !c.image.endsWith(':latest'))"
PODS_RULE = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE", "UPDATE"]}


def placed(obj, namespace="shop", **metadata):
    return obj | {"metadata": obj["metadata"] | {"namespace": namespace} | metadata}


def web(image="bad:latest", **metadata):
    return placed(deployment("web", 1, {"image": image}), **metadata)


def pod(image="bad:latest", **metadata):
    return placed(manifest("v1", "Pod", "web", spec=web(image)["spec"]["template"]["spec"]), **metadata)


def cron_job(image="bad:latest"):
    template = deployment("job", 1, {"image": image}, restartPolicy="Never")["spec"]["template"]
    spec = {"schedule": "0 0 30 2 *", "jobTemplate": {"spec": {"template": template}}}
    return placed(manifest("batch/v1", "CronJob", "job", spec=spec))


def validating_policy(expression=TAGGED, **spec):
    validations = [{"expression": expression, "message": "no latest"}]
    spec = {"matchConstraints": {"resourceRules": [PODS_RULE]}, "validations": validations} | spec
    return manifest("policies.kyverno.io/v1", "ValidatingPolicy", "tags", spec=spec)


def cluster_policy(expression=TAGGED, spec=None, **rule):
    validate = {"message": "no latest", "cel": {"expressions": [{"expression": expression}]}}
    rule = {"name": "tag", "match": {"any": [{"resources": {"kinds": ["Pod"]}}]}, "validate": validate} | rule
    spec = {"validationFailureAction": "Enforce", "rules": [rule]} | (spec or {})
    return manifest("kyverno.io/v1", "ClusterPolicy", "tags", spec=spec)


def template(expression=TAGGED, schema=None, rego=""):
    source = {"validations": [{"expression": expression, "message": "no latest"}]}
    code = {"rego": rego} if rego else {"code": [{"engine": "K8sNativeValidation", "source": source}]}
    crd = {"spec": {"names": {"kind": "Tags"}, "validation": {"openAPIV3Schema": schema or {"type": "object"}}}}
    spec = {"crd": crd, "targets": [{"target": "admission.k8s.gatekeeper.sh", **code}]}
    return manifest("templates.gatekeeper.sh/v1", "ConstraintTemplate", "tags", spec=spec)


def constraint(match=None, **spec):
    match = {"kinds": [{"apiGroups": [""], "kinds": ["Pod"]}]} | (match or {})
    return manifest("constraints.gatekeeper.sh/v1beta1", "Tags", "tags", spec={"match": match} | spec)


def request(new, old=None):
    ref = ObjectRef.of(new or old)
    resource = ResourceType(ref.group, "v1", f"{ref.kind.lower()}s", ref.kind, namespaced=bool(ref.namespace))
    return Request(resource, new, old, ref)


async def verdicts(objects, *requests, gaps=()):
    """Return for each request "allowed", "refused: MESSAGE" or "not checked: REASON"."""
    shop = manifest("v1", "Namespace", "", metadata={"name": "shop", "labels": {"tier": "prod"}})
    inventory = Inventory(Snapshot("test", {}, 0, gaps=list(gaps)), {ObjectRef.of(o): o for o in [shop, *objects]})
    objections = await Judge(inventory).objections(requests)
    texts = {one.request: f"{'refused' if one.certain else 'not checked'}: {one.text}" for one in objections}
    return [texts.get(one, "allowed") for one in requests]


async def verdict(objects, new, old=None, gaps=()):
    return (await verdicts(objects, request(new, old), gaps=gaps))[0]
