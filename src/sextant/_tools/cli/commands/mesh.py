"""``sextant mesh``: equivalents of istioctl's commands, plus ``explain`` and ``plan``."""

import fnmatch
import io
import json
import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import urlencode

import click
import msgspec

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.terminal import escape_terminal
from sextant._shared.kube.client.apply.manifests import read_manifests
from sextant._tools.cli.conventions.formats import DOCUMENT_FORMATS, FormatOption, output_option, print_document
from sextant._tools.cli.conventions.groups import Group
from sextant._tools.cli.kubectl import session
from sextant._tools.cli.options import Connection, connection_options
from sextant._tools.cli.output import show
from sextant._tools.cli.tables import format_table

_ALIASES = {"ps": "proxy-status", "pc": "proxy-config", "kube-inject": "inject"}
_LEVELS = click.Choice(["Info", "Warning", "Error"], case_sensitive=False)
_FILTERS = {
    "fqdn": "SERVICE FQDN",
    "port": "PORT",
    "subset": "SUBSET",
    "direction": "DIRECTION",
    "name": "NAME",
    "cluster": "CLUSTER",
}

_address = click.option(
    "--monitoring-address",
    "address",
    envvar="SEXTANT_MESH_MONITORING_ADDRESS",
    default="127.0.0.1:15014",
    show_default=True,
    help="The address of the mesh control plane's monitoring port.",
)
_files = click.option(
    "-f", "--filename", "files", multiple=True, help="A manifest, a directory of them, or - for standard input."
)
_output = output_option("short", "log", default="short")


class _AbsentError(click.ClickException):
    """The mesh control plane is unreachable."""


@click.group(cls=Group, aliases=_ALIASES)
def mesh() -> None:
    """Inspect the service mesh, like istioctl.

    \b
    Examples:
      sextant mesh analyze -A
      sextant mesh proxy-config routes frontend -n shop
      sextant mesh explain http://catalog/items --from frontend -n shop -H 'x-tester: yes'
      sextant mesh plan -f canary.yaml
    """


def _documents(files: Sequence[str]) -> list[JSONObject]:
    if not files:
        raise click.UsageError("name the manifests with -f")
    return [manifest.obj for manifest in read_manifests(files, recursive=True)]


def _namespace(connection: Connection) -> str:
    """Return the namespace to use, also when there is no kubeconfig."""
    has_context = not connection.namespace and any(path.exists() for path in session.kubeconfig_paths(connection))
    return session.client_config(connection).namespace if has_context else connection.namespace or "default"


def _ask(address: str, name: str, question: object = None) -> Any:
    import asyncio

    from sextant._shared.wire.http.client import HttpClient
    from sextant._shared.wire.http.messages import TransportError

    async def post() -> tuple[int, bytes]:
        client = HttpClient(f"http://{address}")
        try:
            body = msgspec.json.encode(question or {})
            response = await client.request("POST", f"/debug/{name}", body=body, timeout_seconds=120)
        finally:
            await client.close()
        return response.status, response.body

    try:
        status, answer = asyncio.run(post())
    except (OSError, ValueError, TransportError) as error:
        raise _AbsentError(
            f"no mesh answers at {address} ({str(error) or 'timed out'}): "
            "see 'sextant status', or give --monitoring-address"
        ) from error
    if status != 200:
        raise click.ClickException(answer.decode(errors="replace").strip())
    return json.loads(answer)


def _in_its_namespace(connection: Connection, proxy: str) -> tuple[Connection, str]:
    """Move the namespace of ``[TYPE/]NAME[.NAMESPACE]`` to the connection."""
    if "." not in proxy.rpartition("/")[2]:
        return connection, proxy
    proxy, _, namespace = proxy.rpartition(".")
    return replace(connection, namespace=namespace), proxy


def _proxy_id(connection: Connection, proxy: str) -> str:
    """Resolve ``TYPE/NAME[.NAMESPACE]`` to one of its pods. The name of a pod or an app needs no API server."""
    if "/" not in proxy or proxy.startswith("pod/"):
        return proxy
    from sextant._tools.cli.kubectl.pods import named_pods

    connection, word = _in_its_namespace(connection, proxy)
    found: JSONObject = {}

    async def resolve(opened: session.Session) -> int:
        found.update((await named_pods(opened, word))[0]["metadata"])
        return exit_codes.OK

    session.run(connection, resolve)
    return f"{found['name']}.{found['namespace']}"


def _ask_envoy(connection: Connection, proxy: str, *requests: str, print_body: Callable[[str], None] = show) -> int:
    """Send each ``METHOD TARGET`` to the admin port of ``[TYPE/]NAME[.NAMESPACE]``, and print the last answer."""
    from sextant._systems.mesh.inject.agent import ADMIN_PORT
    from sextant._tools.cli.kubectl.pods import named_pods
    from sextant._tools.cli.kubectl.port_forward import exchange

    connection, proxy = _in_its_namespace(connection, proxy)

    async def ask(opened: session.Session) -> int:
        pod, body = (await named_pods(opened, proxy))[0], ""
        for request in requests:
            head = f"{request} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n"
            body = _body_of(await exchange(opened, pod, ADMIN_PORT, head.encode()), proxy)
        print_body(body.rstrip())
        return exit_codes.OK

    return session.run(connection, ask)


def _body_of(answer: bytes, proxy: str) -> str:
    import http.client

    recording: Any = SimpleNamespace(makefile=lambda _: io.BytesIO(answer))
    with http.client.HTTPResponse(recording) as response:
        try:
            response.begin()
            body = response.read().decode(errors="replace")
        except http.client.HTTPException as error:
            raise click.ClickException(f"no Envoy answers in {proxy}: {error}") from error
    if response.status != 200:
        raise click.ClickException(body.partition("\n")[0].removeprefix("error: "))
    return body


def _show_log_levels(output: str, listing: str) -> None:
    """Print Envoy's ``/logging``, which has only a text form: a heading, then an indented line for each logger."""
    if output not in DOCUMENT_FORMATS:
        show(listing)
    elif levels := dict(re.findall(r"(?m)^ +(\S+): (\w+)$", listing)):
        _show(output, {"loggers": levels}, listing)
    else:
        raise click.ClickException(f"the proxy's answer lists no log levels: {listing!r:.200}")


def _show(output: str, data: object, text: str) -> None:
    text = escape_terminal(text)
    click.echo(json.dumps(data, indent=2) if output == "json" else yamlio.dump(data) if output == "yaml" else text)


@mesh.command(short_help="Find invalid, missing or shadowed configuration.")
@click.argument("files", nargs=-1)
@click.option("-A", "--all-namespaces", is_flag=True, help="Analyze all namespaces.")
@click.option("-k", "--use-kube", type=bool, default=True, help="With false, analyze the files alone.")
@click.option(
    "--failure-threshold", type=_LEVELS, default="Error", help="Exit with 3 for messages of this severity or higher."
)
@click.option(
    "-S", "--suppress", multiple=True, metavar="CODE=RESOURCE", help="Suppress a message, as in 'IST0103=Pod *.shop'."
)
@_output
@connection_options
def analyze(
    files: Sequence[str],
    all_namespaces: bool,
    use_kube: bool,
    failure_threshold: str,
    suppress: Sequence[str],
    output: str,
    connection: Connection,
) -> int:
    """Find invalid, missing or shadowed configuration in the cluster, as if FILES were applied.

    \b
    Examples:
      sextant mesh analyze -A
      sextant mesh analyze canary.yaml -n shop -o json
    """
    from sextant._systems.mesh.model.push_context import World
    from sextant._systems.mesh.sources.cluster import follow_settings, read_cluster
    from sextant._systems.mesh.sources.files import apply, configs_of
    from sextant._systems.mesh.validation import analyzers

    world, namespace = World(), _namespace(connection)

    async def read(opened: session.Session) -> int:
        await read_cluster(opened.client, world)
        return exit_codes.OK

    if use_kube and (code := session.run(connection, read)):
        return code
    configs = list(configs_of(_documents(files), namespace)) if files else []
    apply(world, configs)
    follow_settings(world)
    namespaces = {namespace, *(config.namespace for config in configs)}
    found = [
        (config, one)
        for config, one in analyzers.analyze(world)
        if all_namespaces or (config.name if config.kind == "Namespace" else config.namespace) in namespaces
        if not any(
            fnmatch.fnmatchcase(f"{one.code}={name}", pattern)
            for pattern in suppress
            for name in (config.origin, f"{config.kind} {config.name}.{config.namespace}")
        )
    ]
    data = [
        {"code": one.code, "level": one.level, "origin": config.origin, "message": one.message} for config, one in found
    ]
    clean = (
        f"No validation issues found when analyzing "
        f"{', '.join(files) or ('all namespaces' if all_namespaces else f'namespace: {namespace}')}."
    )
    _show(output, data, "\n".join(one.line(config) for config, one in found) or clean)
    failing = analyzers.LEVELS[analyzers.LEVELS.index(failure_threshold) :]
    return exit_codes.FINDINGS if any(one.level in failing for _, one in found) else exit_codes.OK


@mesh.command()
@_files
@_output
def validate(files: Sequence[str], output: str = "short") -> int:
    """Validate each mesh object in isolation. Runs the webhook's and schema's checks, except Gateway API's CEL.

    \b
    Examples:
      sextant mesh validate -f canary.yaml
    """
    from sextant._systems.mesh.sources.files import configs_of
    from sextant._systems.mesh.validation.checks import file_problems

    found = [
        {"origin": config.origin, "message": reason}
        for config in configs_of(_documents(files))
        for reason in file_problems(config)
    ]
    if output in DOCUMENT_FORMATS:
        print_document(output, {"items": found})
    else:
        lines = [f"{problem['origin']}: {problem['message']}" for problem in found]
        show("\n".join(lines) or "validation succeeded", err=bool(found))
    return exit_codes.FAILURE if found else exit_codes.OK


@mesh.command("proxy-status")
@click.argument("name", default="")
@_output
@_address
@connection_options
def proxy_status(name: str, output: str, address: str, connection: Connection) -> None:
    """Show whether each proxy has acknowledged its configuration. Only connected proxies are listed.

    \b
    Examples:
      sextant mesh proxy-status -n shop
    """
    pattern = f"{name.rpartition('/')[2]}*"
    found = [
        entry
        for entry in _ask(address, "syncz")
        if fnmatch.fnmatchcase(entry["proxy"], pattern)
        and connection.namespace in ("", entry["proxy"].rpartition(".")[2])
    ]
    if name and not found:
        raise click.ClickException(f"no proxy {name!r} is connected")
    table = format_table(
        ["NAME", "TYPE", "CDS", "LDS", "EDS", "RDS", "SDS"],
        [[entry["proxy"], entry["proxy_type"], *entry["states"].values()] for entry in found],
    )
    _show(
        output,
        found,
        "\n".join([table, *(f"{entry['proxy']}: {error}" for entry in found for error in entry["errors"])]),
    )


@mesh.command(
    "proxy-config",
    params=[
        click.Option([f"--{flag}"], help=f"Only rows whose {column} {'contains' if flag == 'fqdn' else 'is'} this.")
        for flag, column in _FILTERS.items()
    ],
)
@click.argument("what", metavar="{clusters|listeners|routes|endpoints|secrets|all|log}")
@click.argument("proxy")
@click.option("--level", default="", metavar="[LOGGER:]LEVEL,...", help="With log, set Envoy's levels.")
@_output
@_address
@connection_options
def proxy_config(
    what: str, proxy: str, level: str, output: str, address: str, connection: Connection, **filters: str | None
) -> int:
    """Show a proxy's configuration or log levels. PROXY is [TYPE/]NAME[.NAMESPACE] or, except for log, an app.

    With all, a filter narrows only the tables that have its column. With log, filters have no effect.

    \b
    Examples:
      sextant mesh proxy-config routes frontend -n shop
    """
    from sextant._systems.mesh.debug.dumps import VIEWS

    if what == "log":
        changes = sorted(
            urlencode({"paths" if ":" in part else "level": part} if part else {}) for part in level.split(",")
        )
        requests = [f"POST /logging?{change}" for change in changes]
        return _ask_envoy(connection, proxy, *requests, print_body=partial(_show_log_levels, output))
    if level:
        raise click.UsageError("--level goes with log")
    views = {
        name: view for name, view in VIEWS.items() if what == "all" or name.startswith("e" if what == "ep" else what)
    }
    if not views:
        raise click.UsageError(f"{what!r} is not one of {', '.join(VIEWS)}, all, log")
    wanted = {_FILTERS[flag]: value for flag, value in filters.items() if value is not None}
    if unknown := wanted.keys() - {column for view in views.values() for column in view.columns}:
        raise click.UsageError(f"{what} cannot be filtered by {', '.join(sorted(unknown))}")
    question = {"proxyID": _proxy_id(connection, proxy), "namespace": _namespace(connection)}
    dump, tables = _ask(address, "config_dump", question), []
    for name, view in views.items():
        rows = [
            [[str(cell or "-") for cell in row] for row in view.rows(entry) if _is_wanted(view.columns, row, wanted)]
            for entry in dump[name]
        ]
        dump[name] = [one for one, own in zip(dump[name], rows, strict=True) if own or not wanted]
        tables.append(format_table(view.columns, [row for own in rows for row in own]))
    _show(output, dump if len(views) > 1 else dump[next(iter(views))], "\n\n".join(tables))
    return exit_codes.OK


@mesh.command("envoy-stats")
@click.argument("proxy")
@click.option(
    "-t",
    "--type",
    "kind",
    type=click.Choice(["server", "clusters"]),
    default="server",
    help="The kind of statistics; clusters shows them per endpoint.",
)
@click.option(
    "-o",
    "--output",
    cls=FormatOption,
    type=click.Choice(["short", "json"]),
    default="short",
    help="The output format; json is Envoy's own.",
)
@connection_options
def envoy_stats(proxy: str, kind: str, connection: Connection, output: str = "short") -> int:
    """Show the statistics of the Envoy in [TYPE/]NAME[.NAMESPACE].

    \b
    Examples:
      sextant mesh envoy-stats deploy/frontend -n shop
    """
    request = "GET /clusters" if kind == "clusters" else "GET /stats?usedonly"
    if output == "json":
        request += "&format=json" if "?" in request else "?format=json"
    return _ask_envoy(connection, proxy, request)


def _is_wanted(columns: Sequence[str], row: Sequence[object], wanted: dict[str, str]) -> bool:
    cells = ((column, str(cell)) for column, cell in zip(columns, row, strict=True) if column in wanted)
    return all(
        wanted[column] in cell if column == _FILTERS["fqdn"] else wanted[column] == cell for column, cell in cells
    )


@mesh.command()
@click.argument("url")
@click.option(
    "--from",
    "source",
    default="",
    help="The pod, application or gateway that sends the request. [default: a sidecar without labels]",
)
@click.option("-X", "--method", default="GET", help="The request's method.")
@click.option("-H", "--header", "headers", multiple=True, metavar="'NAME: VALUE'", help="A header of the request.")
@_files
@_output
@_address
@connection_options
def explain(
    url: str,
    source: str,
    method: str,
    headers: Sequence[str],
    files: Sequence[str],
    output: str,
    address: str,
    connection: Connection,
) -> None:
    """Show how a request is routed, and by which object and field. With -f, use only these manifests.

    \b
    Examples:
      sextant mesh explain http://catalog/items --from frontend -n shop -H 'x-tester: yes'
    """
    if malformed := [header for header in headers if ":" not in header]:
        raise click.UsageError(f"header {malformed[0]!r} is not 'NAME: VALUE'")
    pairs = {name.strip(): value.strip() for name, _, value in (header.partition(":") for header in headers)}
    question = {
        "url": url,
        "source": source,
        "namespace": _namespace(connection),
        "method": method.upper(),
        "headers": pairs,
    }
    found = _explain_files(files, question) if files else _ask(address, "explain", question)
    rows = [[step["stage"], step["decision"], f"{step['origin']} {step['field']}".strip()] for step in found["steps"]]
    _show(output, found, format_table(["STEP", "DECISION", "BECAUSE OF"], rows))


def _explain_files(files: Sequence[str], question: JSONObject) -> Any:
    from sextant._systems.mesh.debug import explain as explaining
    from sextant._systems.mesh.generate.config_generator import snapshot_for
    from sextant._systems.mesh.model.push_context import World
    from sextant._systems.mesh.sources.cluster import follow_settings
    from sextant._systems.mesh.sources.files import apply, configs_of

    world = World()
    if refusals := apply(world, configs_of(_documents(files), question["namespace"])):
        raise click.ClickException("\n".join(refusals))
    follow_settings(world)
    return msgspec.to_builtins(
        explaining.explain(world, lambda proxy: snapshot_for(world, proxy, ()), explaining.RequestToExplain(**question))
    )


@mesh.command(short_help="Show how manifests would change the proxies.")
@_files
@click.option("--delete", is_flag=True, help="Plan to delete the objects instead.")
@click.option("--diff", is_flag=True, help="Show how each resource changes.")
@_output
@_address
@connection_options
def plan(files: Sequence[str], delete: bool, diff: bool, output: str, address: str, connection: Connection) -> int:
    """Show how applying manifests would change each connected proxy's configuration. Exits with 3 on new errors.

    \b
    Examples:
      sextant mesh plan -f canary.yaml --diff
    """
    found = _ask(
        address, "plan", {"documents": _documents(files), "namespace": _namespace(connection), "delete": delete}
    )
    lines = []
    for change in found["changes"]:
        more = f" and {len(change['proxies']) - 3} more" if change["proxies"][3:] else ""
        lines += [
            f"{change['action']} {change['kind']} {change['name']} in {', '.join(change['proxies'][:3])}{more}",
            *([change["diff"]] if diff else []),
        ]
    _show(output, found, "\n".join([*(lines or ["No proxy would change."]), *found["findings"]]))
    return exit_codes.FINDINGS if any(finding.startswith("Error") for finding in found["findings"]) else exit_codes.OK


@mesh.command(short_help="Print manifests with a sidecar proxy injected.")
@_files
@_address
@connection_options
def inject(files: Sequence[str], address: str, connection: Connection) -> None:
    """Print manifests with a sidecar proxy injected into each pod template, unless it opts out or sets hostNetwork.

    \b
    Examples:
      sextant mesh inject -f app.yaml | sextant apply -f -
    """
    documents, namespace = _documents(files), _namespace(connection)
    try:
        injected = _ask(address, "inject", {"documents": documents, "namespace": namespace})
    except _AbsentError:
        from sextant._systems.mesh.inject.pods import InjectionConfig, inject_manifest
        from sextant._systems.mesh.model.push_context import World

        default = InjectionConfig()
        click.echo(
            f"warning: no mesh answers at {address}; using {default.image} and {default.discovery_address}", err=True
        )
        injected = [inject_manifest(World(), default, document, namespace) for document in documents]
    click.echo(yamlio.dump_all(injected), nl=False)


@mesh.command(short_help="Print the manifests of an ingress or egress gateway.")
@click.argument("name", default="istio-ingressgateway")
@click.option(
    "-n", "--namespace", default="istio-system", show_default=True, help="The namespace of the gateway and its Secrets."
)
@click.option(
    "--service-type",
    type=click.Choice(["LoadBalancer", "NodePort", "ClusterIP"]),
    default="LoadBalancer",
    help="The type of its Service.",
)
def gateway(name: str, namespace: str, service_type: str) -> None:
    """Print the manifests of a gateway for Istio's Gateway kind: istio-ingressgateway, istio-egressgateway, ...

    \b
    Examples:
      sextant mesh gateway | sextant apply -f -
    """
    from sextant._systems.mesh.inject.gateways import classic_gateway

    home = (
        [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}]
        if namespace == "istio-system"
        else []
    )
    click.echo(yamlio.dump_all([*home, *classic_gateway(name, namespace, service_type)]), nl=False)


@mesh.command(short_help="Write the proxies' image as an OCI archive.")
@click.argument("archive", type=click.Path(path_type=Path, dir_okay=False))
def image(archive: Path) -> None:
    """Write the proxies' image as an OCI archive, for nodes on other machines.

    \b
    Examples:
      sextant mesh image proxy.tar
    """
    from sextant._shared.images.oci.layout import write_archive
    from sextant._systems.mesh.inject.image import CONFIG, write_proxy_layer
    from sextant._systems.mesh.inject.pods import DEFAULT_IMAGE

    layer = io.BytesIO()
    write_proxy_layer(layer)
    digest = write_archive(archive, [layer.getvalue()], name=DEFAULT_IMAGE, config=CONFIG)
    click.echo(f"wrote {DEFAULT_IMAGE} ({digest}) to {archive}")
