"""The state of the control planes, as ``member list`` and ``status`` print it."""

import asyncio
from dataclasses import dataclass

from sextant._cluster.ha import report as reports
from sextant._cluster.ha.drift import differences
from sextant._cluster.ha.membership import connect_etcd
from sextant._cluster.layout import Layout
from sextant._systems.etcd.engine import StoreError
from sextant._tools.cli.tables import format_table


@dataclass(frozen=True, slots=True)
class ControlPlanes:
    report: reports.Report
    configuration: list[str]
    """How the control planes' files compare."""
    leaders: dict[str, str]
    """The holder of each system's Lease."""

    def text(self) -> str:
        lines = [format_table(reports.HEADER, self.report.rows()), self.report.summary]
        lines += [f"configuration: {line}" for line in self.configuration]
        if self.leaders:
            lines += ["", format_table(["LEASE", "LEADER"], list(self.leaders.items()))]
        return "\n".join(lines)

    def document(self) -> dict[str, object]:
        statuses = {peer.address: status for peer, status in self.report.members}
        items = []
        for name, address, role, health, *_ in self.report.rows():
            status = statuses[address]
            member = {"name": name, "address": address, "role": role, "health": health}
            items.append({**member, "version": status and status.version, "sizeBytes": status and status.size_bytes})
        return {
            "hasQuorum": self.report.has_quorum,
            "items": items,
            "configuration": self.configuration,
            "leaders": {lease: None if holder == "<none>" else holder for lease, holder in self.leaders.items()},
        }


def survey_control_planes(layout: Layout) -> ControlPlanes:
    report = asyncio.run(reports.survey(layout))
    if not report.has_quorum:
        return ControlPlanes(report, [], {})
    configuration = asyncio.run(_compare_configuration(layout, report)) if len(report.members) > 1 else []
    return ControlPlanes(report, configuration, asyncio.run(reports.lease_holders(layout)))


async def _compare_configuration(layout: Layout, report: reports.Report) -> list[str]:
    voters = [peer.address for peer, status in report.members if status and status.leader and not peer.is_learner]
    try:
        async with connect_etcd(layout, voters) as client:
            lines = await differences(layout, client, (peer.label for peer, _ in report.members))
    except StoreError as error:
        return [f"not compared: {error}"]
    return lines or ["the same files on all control planes"]
