"""An admission webhook or an aggregated API has no server, so the API server fails the requests that need it."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._tools.diagnosis.findings import Code, Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import is_ready
from sextant._tools.diagnosis.services import backends, selector_of
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import from_condition, kubectl, listing

WEBHOOK_KINDS = ("ValidatingWebhookConfiguration", "MutatingWebhookConfiguration")


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for configuration in (found for kind in WEBHOOK_KINDS for found in snapshot.all(kind)):
        for webhook in configuration.get("webhooks") or ():
            yield from _check_webhook(snapshot, ObjectRef.of(configuration), webhook)
    for api in snapshot.all("APIService"):
        down = condition(api, "Available", "False")
        if down and snapshot.age(down.get("lastTransitionTime")) > 10:
            ref = ObjectRef.of(api)
            step = f"Repair its server, or remove it: {kubectl('delete', ref)}"
            cause = "the aggregated API is unavailable, which breaks discovery and the deletion of namespaces"
            yield Finding(ref, cause, step, (from_condition(api, down),), depends_on=_service(api["spec"]))


def _service(config: JSONObject) -> tuple[ObjectRef, ...]:
    service = config.get("service")
    return (ObjectRef("Service", service["namespace"], service["name"]),) if service else ()


def _check_webhook(snapshot: Snapshot, ref: ObjectRef, webhook: JSONObject) -> Iterator[Finding]:
    if webhook.get("failurePolicy") == "Ignore":
        return
    for server in _service(webhook["clientConfig"]):
        service = snapshot.find(server)
        if snapshot.lacks("Service", server.namespace, server.name):
            state = "does not exist"
        elif service and selector_of(service) and snapshot.has_read("Pod", server.namespace):
            state = "" if any(map(is_ready, backends(snapshot, service))) else "has no ready pod"
        else:
            continue
        if state:
            resources = listing(name for rule in webhook.get("rules") or () for name in rule.get("resources") or ())
            yield Finding(
                ref,
                f"admission webhook {webhook['name']} calls Service {server.namespace}/{server.name}, which {state}",
                f"Start the webhook's server, or remove the webhook: {kubectl('delete', ref)}",
                (Evidence("spec", f"its failurePolicy is Fail, so it blocks writes to: {resources}", ref),),
                depends_on=(server,),
            ).coded(Code.BROKEN_REFERENCE)
