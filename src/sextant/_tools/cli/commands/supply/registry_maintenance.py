"""``sextant registry``: maintenance of the registry's storage directory."""

from pathlib import Path

import click

from sextant._tools.cli.conventions.formats import output_option, print_report
from sextant._tools.cli.conventions.groups import Group

_directory_argument = click.argument("directory", type=click.Path(path_type=Path, exists=True, file_okay=False))


@click.group(cls=Group)
def registry() -> None:
    """Verify a registry's audit log, and collect its garbage.

    \b
    Example:
      sextant registry audit /var/lib/sextant/registry
    """


@registry.command()
@_directory_argument
@click.option("--head", metavar="DIGEST", help="A head digest from an earlier check, which must still be in the chain.")
@output_option()
def audit(directory: Path, head: str | None, output: str = "text") -> None:
    """Verify the hash chain of the audit log; names the first broken link.

    \b
    Examples:
      sextant registry audit /var/lib/sextant/registry
    """
    from sextant._shared.images.registry.audit import GENESIS, verify_log

    count, last = verify_log(_audit_log(directory), GENESIS if head is None else head)
    print_report(output, {"records": count, "head": last}, f"{count} records, head {last}")


@registry.command("garbage-collect")
@_directory_argument
@click.option("-d", "--dry-run", is_flag=True, help="Count the blobs without removing them.")
@click.option("-m", "--delete-untagged", is_flag=True, help="First delete the manifests that no tag reaches.")
@output_option()
def garbage_collect(directory: Path, dry_run: bool, delete_untagged: bool = False, output: str = "text") -> None:
    """Remove blobs that no manifest references. The registry must be stopped.

    \b
    Examples:
      sextant registry garbage-collect --dry-run /var/lib/sextant/registry
    """
    from sextant._shared.images.registry.storage import Storage

    _audit_log(directory)
    with Storage(directory) as storage:
        count, size = storage.collect_garbage(dry_run=dry_run, delete_untagged=delete_untagged)
    document = {"blobs": count, "sizeBytes": size, "dryRun": dry_run}
    print_report(output, document, f"{count} blobs of {size} bytes {'would be ' if dry_run else ''}removed")


def _audit_log(directory: Path) -> Path:
    from sextant._shared.images.registry.audit import FILE_NAME

    if not (directory / FILE_NAME).exists():
        raise click.ClickException(
            f"{directory} has no {FILE_NAME}: it is not a registry's directory, or the log is gone"
        )
    return directory / FILE_NAME
