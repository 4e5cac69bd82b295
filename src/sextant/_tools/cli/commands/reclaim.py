"""``sextant reclaim``: give a user the files that their rootless containers have written."""

from pathlib import Path

import click

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.reporting import report_progress, report_warning


@click.command()
@click.argument("folder", type=click.Path(path_type=Path, readable=False))
def reclaim(folder: Path) -> int:
    """Take back the files in FOLDER that your rootless containers own. Nothing is deleted.

    Only files of your subordinate ids change their owner. Links are not followed, and mounts are not entered.
    The cluster need not run. A folder is refused while a container uses it under such an id.

    \b
    Examples:
      sextant compose down && sextant reclaim data && rm -r data
    """
    from sextant._cluster.rootless import reclaiming

    outcome = reclaiming.reclaim(folder)
    for line in outcome.skipped:
        report_warning(f"left out {line}")
    for line in outcome.failed:
        report_warning(f"cannot change {line}")
    if outcome.changed:
        report_progress(
            f"{outcome.changed} of the files and folders in {folder} had a container's owner, and are yours now"
        )
    elif not outcome.failed:
        report_progress(f"nothing in {folder} belongs to your containers")
    return exit_codes.FAILURE if outcome.failed else exit_codes.OK
