"""What a workload's pods lose besides settings: privileges, logins for registries, placement and containers."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.diagnosis.pods import Container, containers
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.consequences.harm.comparison import Comparison, Harm, harm, has_same_image, security_of

_RETIRED_KEYS = {"beta.kubernetes.io/os", "beta.kubernetes.io/arch", "node-role.kubernetes.io/master"}


def check(comparison: Comparison) -> Iterator[Harm]:
    for ref, old, new in comparison.kept_containers():
        yield from (harm("rights", ref, f"{new.title} {loss}") for loss in _container_losses(old, new, comparison))
    for revision in comparison.revisions:
        if revision.old:
            losses = list(_pod_losses(revision.old["spec"], revision.new["spec"]))
            had = containers(revision.old)
            has = containers(revision.new)
            kept = {former.name for former, _ in revision.pairs() if former}
            if len(has) < len(had):
                losses.append(f"its pods lose the {listing(one.title for one in had if one.name not in kept)}")
            yield from (harm("setting", revision.ref, loss) for loss in losses)


def _capabilities(security: JSONObject, part: str) -> set[str]:
    return {name.upper().removeprefix("CAP_") for name in (security.get("capabilities") or {}).get(part) or ()}


def _container_losses(old: Container, new: Container, comparison: Comparison) -> Iterator[str]:
    had = security_of(old)
    has = security_of(new)
    if had.get("privileged") and not has.get("privileged"):
        yield "is no longer privileged"
    if not has.get("privileged") and (lost := _capabilities(had, "add") - _capabilities(has, "add")):
        yield f"loses the capability {listing(sorted(lost))}"
    mounted = {mount["mountPath"].rstrip("/") for mount in new.spec.get("volumeMounts") or ()}
    if has.get("readOnlyRootFilesystem") and not had.get("readOnlyRootFilesystem") and "/tmp" not in mounted:  # noqa: S108
        yield "gets readOnlyRootFilesystem, and has no volume at /tmp"
    relies_on_image = has.get("runAsNonRoot") and "runAsUser" not in has
    is_image_known = comparison.images.get(new.spec.get("image", "")) is not None
    if relies_on_image and not is_image_known and (not had.get("runAsNonRoot") or "runAsUser" in had):
        yield "has runAsNonRoot without runAsUser, so it starts only if its image has a numeric user other than root"
    is_root = not has.get("runAsUser") and not has.get("runAsNonRoot")
    drops_all = "ALL" in _capabilities(has, "drop") - _capabilities(had, "drop") and not _capabilities(has, "add")
    if drops_all and is_root and has_same_image(old, new):
        yield "drops all capabilities, which it needs to change owners or users if it runs as root"
    was_root = not had.get("runAsUser") and not had.get("runAsNonRoot")
    low = [port["containerPort"] for port in new.spec.get("ports") or () if port["containerPort"] < 1024]
    if was_root and not is_root and low and "NET_BIND_SERVICE" not in _capabilities(has, "add"):
        yield f"must no longer run as root, but has the privileged port {listing(low)}"
    host_ports = [{port.get("hostPort", 0) for port in one.spec.get("ports") or ()} for one in (old, new)]
    if closed := host_ports[0] - host_ports[1] - {0}:
        yield f"loses the hostPort {listing(sorted(closed))}"


def _pod_losses(old: JSONObject, new: JSONObject) -> Iterator[str]:
    for field in ("hostNetwork", "hostPID", "hostAliases", "imagePullSecrets", "priorityClassName", "runtimeClassName"):
        if old.get(field) and not new.get(field):
            yield f"its pods lose their {field}"
    if _has_cluster_dns(old) and not _has_cluster_dns(new):
        cause = "hostNetwork and " if new.get("hostNetwork") else ""
        yield f"with {cause}dnsPolicy {new.get('dnsPolicy', 'ClusterFirst')}, its pods no longer resolve Services"
    had, has = ({one.get("key", "") for one in spec.get("tolerations") or ()} for spec in (old, new))
    if "" not in has and (lost := had - has - _RETIRED_KEYS):
        yield f"its pods lose the toleration of {listing(key or 'all taints' for key in sorted(lost))}"
    unselected = set(old.get("nodeSelector") or ()) - _RETIRED_KEYS
    if unselected and not new.get("nodeSelector") and "nodeAffinity" not in (new.get("affinity") or {}):
        yield f"its pods lose the nodeSelector {listing(sorted(unselected))}"


def _has_cluster_dns(spec: JSONObject) -> bool:
    policy = spec.get("dnsPolicy", "ClusterFirst")
    return policy != "Default" and not (policy == "ClusterFirst" and spec.get("hostNetwork"))
