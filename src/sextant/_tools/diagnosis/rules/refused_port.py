"""A node does not publish a Service's localhost port, published port, node port or external IP."""

import contextlib
import re
from collections.abc import Iterator, Sequence

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.hostports import LOOPBACK, Claim, service_claims
from sextant._shared.kube.kinds.loadbalancers import published_claims
from sextant._tools.diagnosis.findings import Finding, ObjectRef
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import from_event

_REFUSALS = ("LocalPortUnavailable", "PortRefused")
_GRANTS = ("LocalPortPublished", "PortGranted")
_PUBLISHED = re.compile(r"LoadBalancer ([\d.]+):\d")


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for service in snapshot.all("Service"):
        if not (events := snapshot.events(service, *_REFUSALS, *_GRANTS)):
            continue
        for claim in (*service_claims(service), *_published_claims(service, events)):
            if latest := _standing_refusal(events, claim):
                cause = f"the node does not publish its {claim}"
                step = "Do as the event says."
                yield Finding(ObjectRef.of(service), cause, step, (from_event(latest),), severity="info")


def _standing_refusal(events: Sequence[JSONObject], claim: Claim) -> JSONObject | None:
    """Return the newest refusal of the claim that its own node has not followed with a grant."""
    latest: dict[str, JSONObject] = {}
    for event in reversed(events):
        if _is_about(event, claim):
            latest.setdefault((event.get("source") or {}).get("host", ""), event)
    return next((event for event in latest.values() if event["reason"] in _REFUSALS), None)


def _published_claims(service: JSONObject, events: Sequence[JSONObject]) -> Iterator[Claim]:
    """Yield the Service's claims to the published addresses that its events name."""
    addresses = {match[1] for event in events if (match := _PUBLISHED.match(event.get("message", "")))}
    with contextlib.suppress(ValueError):  # nothing is claimed with a malformed annotation
        if service["spec"].get("type") == "LoadBalancer":
            for address in sorted(addresses):
                yield from published_claims(service, address)


def _is_about(event: JSONObject, claim: Claim) -> bool:
    message = f"{event.get('message', '')}:"
    if claim.kind == "LoadBalancer" and claim.address == LOOPBACK:
        return f" published at {claim.address}:{claim.port}:" in message
    return message.startswith(f"{claim}:")
