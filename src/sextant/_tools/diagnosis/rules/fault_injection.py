"""A VirtualService aborts or delays requests on purpose."""

from collections.abc import Iterator

from sextant._tools.diagnosis.findings import Finding, ObjectRef, Severity
from sextant._tools.diagnosis.services import mesh_host
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import kubectl


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for virtual_service in snapshot.all("VirtualService"):
        ref = ObjectRef.of(virtual_service)
        for rule in (virtual_service.get("spec") or {}).get("http") or ():
            hosts = [(weighted.get("destination") or {}).get("host", "*") for weighted in rule.get("route") or ()]
            services = tuple(filter(None, (mesh_host(host, ref.namespace) for host in hosts)))
            is_opt_in = bool(rule.get("match")) and all(match.get("headers") for match in rule["match"])
            for kind, fault in (rule.get("fault") or {}).items():
                if not (share := (fault.get("percentage") or {}).get("value") or fault.get("percent")):
                    continue
                status = fault.get("httpStatus") or fault.get("grpcStatus")
                effect = f"fail with status {status}" if kind == "abort" else f"wait for {fault.get('fixedDelay')}"
                severity: Severity = "info" if is_opt_in else "error" if kind == "abort" else "warning"
                cause = f"its fault injection makes {share:g}% of the matching requests {effect}"
                yield Finding(
                    ref, cause, f"If it is not wanted, remove the fault: {kubectl('edit', ref)}", (), services, severity
                )
