"""``sextant alerts``: check that alerts reach a person."""

import re
from pathlib import Path
from typing import TYPE_CHECKING

import click

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.settings import load_settings, supervisor_pid
from sextant._shared.foundation import exit_codes
from sextant._tools.cli.conventions.formats import DOCUMENT_FORMATS, output_option, print_document
from sextant._tools.cli.conventions.groups import Group
from sextant._tools.cli.data_dir import data_dir_option
from sextant._tools.cli.durations import Duration
from sextant._tools.cli.output import show

if TYPE_CHECKING:
    from sextant._cluster.alertmanager.delivery import Delivery

_LABEL = re.compile(r"([a-zA-Z_][a-zA-Z0-9_]*)=(.+)", re.DOTALL)


@click.group(cls=Group)
def alerts() -> None:
    """Check that alerts reach a person.

    \b
    Examples:
      sextant alerts test
    """


def _labels(_context: click.Context, _option: click.Parameter, given: tuple[str, ...]) -> dict[str, str]:
    labels = {}
    for text in given:
        if (match := _LABEL.fullmatch(text)) is None:
            raise click.BadParameter(f"{text!r} is not NAME=VALUE, with a name of letters, digits and '_'")
        if match[1] == "alertname":
            raise click.BadParameter("the test alert has an alertname of its own, by which it is followed")
        labels[match[1]] = match[2]
    return labels


@alerts.command("test")
@data_dir_option
@click.option(
    "-l",
    "--label",
    "labels",
    metavar="NAME=VALUE",
    multiple=True,
    callback=_labels,
    help="A label of the alert, to test a route; repeatable.  [default: severity=warning]",
)
@click.option("--timeout", type=Duration(), default="2m", show_default=True, help="How long to wait for the delivery.")
@output_option()
def send_test(data_dir: Path, labels: dict[str, str], timeout: float, output: str = "text") -> int:
    """Send a test alert through the cluster's Alertmanager. Exits with 0 if every destination accepts it, else 1.

    \b
    Examples:
      sextant alerts test
      sextant alerts test -l severity=critical -l namespace=shop
    """
    import asyncio

    layout = Layout(data_dir.absolute())
    _require_alertmanager(layout)
    deliveries = asyncio.run(_send(layout, labels, timeout))
    items = [
        {"integration": one.integration, "delivered": one.is_complete, "message": _verdict(one, timeout)}
        for one in deliveries
    ]
    if output in DOCUMENT_FORMATS:
        print_document(output, {"items": items})
    else:
        for item in items:
            show(f"{item['integration']}: {item['message']}")
    return exit_codes.OK if all(delivery.is_complete for delivery in deliveries) else exit_codes.FAILURE


def _require_alertmanager(layout: Layout) -> None:
    """Raise unless the cluster runs its Alertmanager, and warn if no metrics server sends it alerts."""
    from sextant._cluster.supervision.process_status import missing_systems
    from sextant._cluster.systems import ALERTMANAGER, chosen

    settings, up = load_settings(layout), to_type("up", "--with", ALERTMANAGER, layout=layout)
    if settings is None or supervisor_pid(layout) is None:
        raise click.ClickException(f"no cluster runs in {layout.root}: start one with '{up}'")
    if ALERTMANAGER in settings.displaced:
        raise click.ClickException(f"{ALERTMANAGER} is missing: another program had its port when the cluster started")
    names, missing = {system.name for system in chosen(settings)}, missing_systems(layout.parts_file)
    if ALERTMANAGER not in names:
        remedy = "run this on a control plane" if settings.joined else f"run '{up}'"
        raise click.ClickException(f"this machine runs no Alertmanager: {remedy}")
    if ALERTMANAGER in missing:
        raise click.ClickException(missing[ALERTMANAGER])
    if "metrics" not in names - missing.keys():
        click.echo("warning: the metrics server does not run, so no rule raises an alert", err=True)


async def _send(layout: Layout, labels: dict[str, str], seconds: float) -> list[Delivery]:
    from sextant._cluster.alertmanager.api import AlertmanagerClient
    from sextant._cluster.alertmanager.delivery import require_loaded, send_test_alert
    from sextant._cluster.defaults.alertmanager import URL, configuration_file
    from sextant._shared.foundation.clock import SystemClock

    client, clock = AlertmanagerClient(URL), SystemClock()
    try:
        await require_loaded(client, configuration_file(layout), clock)
        click.echo("sending a test alert, and waiting for its delivery", err=True)
        return await send_test_alert(client, labels, seconds, layout.logs / "alertmanager.log", clock)
    finally:
        await client.close()


def _verdict(delivery: Delivery, seconds: float) -> str:
    if delivery.is_complete:
        return "delivered"
    if delivery.others and delivery.accepted:
        return "unsure: other alerts were sent at the same moment, and not all were accepted; try again"
    some = f"delivered to {delivery.accepted} of {delivery.destinations}" if delivery.accepted else "not delivered"
    if delivery.failed:
        return f"{some}: {delivery.reason or 'see logs/alertmanager.log in the data directory'}"
    return (
        f"{some} within {seconds:g} s: the destination does not answer, the route is muted at this time, or the alert "
        "waits for the group_interval of a route that does not group by alertname"
    )
