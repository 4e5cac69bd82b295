"""Reads the flows for ``sextant flows`` and prints them."""

from collections import defaultdict
from collections.abc import Iterator

import click
import msgspec

from sextant._shared.foundation import exit_codes
from sextant._shared.kube.apimachinery.table import human_duration
from sextant._shared.kube.client.flows import read_flows
from sextant._shared.kube.kinds.flows import FailedLookup, Flow, FlowReport, Peer
from sextant._tools.cli.conventions.formats import DOCUMENT_FORMATS, print_document
from sextant._tools.cli.kubectl.session import Session
from sextant._tools.cli.kubectl.why_targets import implied_namespace
from sextant._tools.cli.output import show
from sextant._tools.cli.tables import format_table

_HEADER = ("FROM", "CALLED", "PEER", "OUTCOME", "COUNT", "OPEN", "LAST")


async def print_flows(session: Session, *, name: str, all_namespaces: bool, failing: bool, output: str) -> int:
    """Print the flows that the arguments select, and return the exit code."""
    namespace = "" if all_namespaces else await implied_namespace(session)
    report = await read_flows(session.client, namespace)
    if report is None:
        raise click.ClickException("this cluster records no flows: it is not Sextant's")
    report = selected(report, name, failing=failing)
    if output in DOCUMENT_FORMATS:
        print_document(output, report)
        return exit_codes.OK
    if table := list(rows(report, namespace, is_wide=output == "wide")):
        show(format_table(_HEADER, table).rstrip("\n"))
    else:
        subject = ("failing flows" if failing else "flows") + (f" of {name}" if name else "")
        place = f" in {namespace} namespace; -A shows all" if namespace else ""
        show(f"No {subject} found{place}.", err=True)
    for gap in report.gaps():
        show(f"warning: {gap}", err=True)
    return exit_codes.OK


def selected(report: FlowReport, name: str, *, failing: bool) -> FlowReport:
    def is_wanted(entry: Flow | FailedLookup, *peers: Peer | None) -> bool:
        is_named = not name or any(name in (peer.workload, peer.pod, peer.service) for peer in peers if peer)
        return is_named and (entry.is_current or not failing)

    flows = tuple(flow for flow in report.flows if is_wanted(flow, flow.source, flow.destination))
    lookups = tuple(lookup for lookup in report.lookups if is_wanted(lookup, lookup.source))
    return msgspec.structs.replace(report, flows=flows, lookups=lookups)


def rows(report: FlowReport, namespace: str, *, is_wide: bool) -> Iterator[list[str]]:
    """Yield the table's rows. Unless it ``is_wide``, a workload's pods share one."""

    def label(peer: Peer | None) -> str:
        if peer is None:
            return "-"
        name = (peer.pod or f"service/{peer.service}") if is_wide else peer.name
        return name if peer.namespace == namespace else f"{peer.namespace}/{name}"

    groups = defaultdict[tuple[str, str, str, str], list[Flow | FailedLookup]](list)
    for flow in report.flows:
        if is_wide or not flow.is_routine:
            called = flow.target + ("/udp" if flow.protocol == "UDP" else "")
            called += f" ({flow.address})" if is_wide and flow.name else ""
            groups[label(flow.source), called, label(flow.destination), flow.outcome].append(flow)
    for lookup in report.lookups:
        groups[label(lookup.source), lookup.name, "-", "unresolved"].append(lookup)
    for (*ends, outcome), entries in sorted(groups.items()):
        has_failed = isinstance(entries[0], FailedLookup) or entries[0].outcome.is_failure
        is_over = has_failed and not any(entry.is_current for entry in entries)
        count = sum(entry.count for entry in entries)
        still_open = sum(entry.open for entry in entries if isinstance(entry, Flow))
        age = human_duration(max(0, report.time - max(entry.last for entry in entries)))
        yield [*ends, f"{outcome} earlier" if is_over else outcome, str(count), str(still_open or "-"), age]
