"""``sextant port-forward``: forward local ports to a pod."""

import click

from sextant._tools.cli.options import Connection, ResourceCommand, connection_options


@click.command("port-forward", cls=ResourceCommand)
@click.argument("target", metavar="POD | TYPE/NAME")
@click.argument("ports", nargs=-1, required=True, metavar="[LOCAL:]PORT...")
@connection_options
def port_forward(target: str, ports: tuple[str, ...], connection: Connection) -> int:
    """Forward local ports to a pod until interrupted. For a Service or workload it picks one pod, ready if possible.

    \b
    Examples:
      sextant port-forward service/hello 8080:80
      sextant port-forward hello-5d9c7-x2x9z 8080
      sextant port-forward deploy/hello :http        any free port
    """
    from sextant._tools.cli.kubectl import session
    from sextant._tools.cli.kubectl.port_forward import forward_ports

    return session.run(connection, lambda opened: forward_ports(opened, target, ports))
