"""The egress policy (allowed outbound addresses) for scrape targets discovered from namespaced objects. No I/O."""

from collections.abc import Iterable, Iterator, Mapping

from sextant._shared.promlib.discovery.target_group import ADDRESS, META, TargetGroup
from sextant._shared.promlib.relabel import Rule
from sextant._shared.wire.egress import EgressPolicy, parse_address


def target_egress(group: TargetGroup, target: Mapping[str, str], rules: Iterable[Rule]) -> EgressPolicy | None:
    """Return the egress policy (allowed addresses) for scraping a target, or None if its group is unrestricted.

    It is the group's policy plus two kinds of address that no tenant can choose. One is an address written literally in
    the relabeling ``rules``, such as a blackbox exporter's. The other is a loopback pod IP: a node reports one only for
    a host-network pod, which can reach loopback anyway.
    """
    if group.egress is None:
        return None
    pod_ip = parse_address({**group.labels, **target}.get(f"{META}kubernetes_pod_ip", ""))
    own = [str(pod_ip)] if pod_ip is not None and pod_ip.is_loopback else []
    return group.egress.trusting(*own, *_configured(rules))


def _configured(rules: Iterable[Rule]) -> Iterator[str]:
    for rule in rules:
        if rule.target_label in (ADDRESS, "__unix_socket__"):
            fixed, variable, _ = rule.replacement.partition("$")
            if not variable or fixed.endswith((":", "/")):
                yield fixed.removesuffix(":")
