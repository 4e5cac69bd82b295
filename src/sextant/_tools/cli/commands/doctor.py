"""``sextant doctor``: check the host's prerequisites, and suggest or apply fixes."""

from pathlib import Path

import click

from sextant._cluster.doctor.checks import check_linux, check_other_system
from sextant._cluster.doctor.findings import Finding
from sextant._cluster.doctor.fixes import Fix
from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.consent import ask
from sextant._tools.cli.conventions.formats import DOCUMENT_FORMATS, output_option, print_document
from sextant._tools.cli.data_dir import data_dir_option
from sextant._tools.cli.linux_only import is_linux, way_to_linux
from sextant._tools.cli.tables import format_table


@click.command()
@data_dir_option
@click.option("--fix", is_flag=True, help="Show lasting remedies, and apply each after a yes. No package is removed.")
@click.option("-y", "--yes", is_flag=True, help="With --fix: apply them without asking.")
@output_option()
def doctor(data_dir: Path | None = None, fix: bool = False, yes: bool = False, output: str = "text") -> int:
    """Check this machine's prerequisites and its cluster's network, and suggest fixes.

    The exit code is 3 if an essential prerequisite is missing or a running node's test of Services has failed, 1 if a
    remedy failed, else 0. Run --fix as the user who will run the cluster: it calls sudo.

    \b
    Examples:
      sextant doctor
      sextant doctor -o json
      sextant doctor --fix
    """
    if yes and not fix:
        raise click.UsageError("--yes needs --fix")
    if output in DOCUMENT_FORMATS:
        if fix:
            raise click.UsageError(f"--fix talks to a person, so it does not go with -o {output}")
        findings = _findings(data_dir)
        print_document(output, {"ok": _is_fit(findings), "items": [_as_document(finding) for finding in findings]})
        return exit_codes.OK if _is_fit(findings) else exit_codes.FINDINGS
    findings = _report(data_dir)
    fixes = list(dict.fromkeys(finding.fix for finding in findings if finding.fix and not finding.is_well))
    if not fix:
        if fixes:
            click.echo(f"'{to_type('doctor', '--fix')}' shows lasting remedies, and applies them after a yes")
    elif not fixes:
        click.echo("there is nothing that --fix can change")
    elif approved := [one for one in fixes if _offer(one, is_approved=yes)]:
        failed = [one.title for one in approved if not one.apply()]
        click.echo()
        findings = _report(data_dir)
        if failed:
            raise click.ClickException(f"these remedies failed: {'; '.join(failed)}")
    return exit_codes.OK if _is_fit(findings) else exit_codes.FINDINGS


def look() -> list[Finding]:
    """Run all host checks."""
    return check_linux() if is_linux() else check_other_system(way_to_linux())


def _is_fit(findings: list[Finding]) -> bool:
    return all(finding.is_well or finding.is_optional for finding in findings)


def _as_document(finding: Finding) -> dict[str, object]:
    return {
        "name": finding.name,
        "ok": finding.is_well,
        "optional": finding.is_optional,
        "value": finding.value,
        "remedy": "" if finding.is_well else finding.remedy,
    }


def _findings(data_dir: Path | None) -> list[Finding]:
    findings = look()
    if data_dir and is_linux():
        from sextant._cluster.doctor.cluster import check_cluster

        findings += check_cluster(Layout(data_dir))
    return findings


def _report(data_dir: Path | None) -> list[Finding]:
    """Run the checks and print their table."""
    findings = _findings(data_dir)
    click.echo(format_table(["CHECK", "RESULT", "VALUE", "REMEDY"], list(map(_row, findings))))
    return findings


def _row(finding: Finding) -> list[str]:
    if not finding.is_well:
        return [finding.name, finding.failure, finding.value, finding.remedy]
    value, _, remark = finding.value.partition("; ")  # in the last column, a remark widens no other row
    return [finding.name, "ok", value, remark]


def _offer(fix: Fix, *, is_approved: bool) -> bool:
    """Show a remedy, and return whether to apply it."""
    click.echo(f"\n{fix.title}. As root:")
    for command in fix.commands:
        click.echo(f"  {command}")
    if fix.cost:
        click.echo(f"The cost: {fix.cost}.")
    return is_approved or ask("Apply it?", subject="this remedy may be applied")
