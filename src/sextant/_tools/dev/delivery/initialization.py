"""What ``sextant pipeline init`` does, in order: look at the project, write its files, and install them."""

import os
import shlex
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from sextant._cluster.images import open_build_cache
from sextant._cluster.layout import Layout, default_data_dir
from sextant._cluster.settings import load_settings
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.programs import find_program, run_program
from sextant._shared.images.building.python import pip_command
from sextant._shared.images.building.steps import Progress
from sextant._shared.images.registry.dependencies import rules
from sextant._shared.images.registry.dependencies.proxy import PREFIXES
from sextant._shared.images.remote.access import user_access
from sextant._shared.images.remote.hosts import default_host
from sextant._shared.images.remote.schemes import with_scheme
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.http.proxies import is_loopback
from sextant._tools.dev.delivery.base_images import copy_base_image
from sextant._tools.dev.delivery.installation import Installation
from sextant._tools.dev.delivery.loopback import proxy_urls
from sextant._tools.dev.delivery.manifests import PIPELINE, Flow
from sextant._tools.dev.delivery.pins import pin_kept_bases, pinned_tool_image
from sextant._tools.dev.delivery.planning import CopyImage, is_go, project_directory, stages_of
from sextant._tools.dev.delivery.repository import find_repository, unignore
from sextant._tools.dev.delivery.saved_flags import SavedFlags
from sextant._tools.dev.delivery.stages import Choices
from sextant._tools.dev.delivery.tokens import Tokens
from sextant._tools.dev.delivery.tools import ToolImages
from sextant._tools.dev.delivery.vetting import check_checkout, check_kept_image, check_kept_url
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.sources.project import resource_name
from sextant._tools.project.trust.approval import Approver, Trust
from sextant._tools.project.trust.sandbox import BuildSandbox

_DEFAULT_REGISTRY = "localhost:5000"
_PUBLIC_INDEXES = {rules.GO: "https://proxy.golang.org", rules.PYPI: "https://pypi.org/simple"}
_MAX_NAME_LENGTH = 40  # a run's name adds a suffix, and its TaskRuns' another


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The flags of ``sextant pipeline init``."""

    directory: Path
    name: str = ""
    url: str = ""
    branch: str = ""
    trigger: str = "poll"
    interval: str = "1m"
    staging: str = "staging"
    registry: str = ""
    dependency_proxy: str = ""
    tools_image: str = ""
    uses_dockerfile: bool | None = None
    package: str = ""
    command: str = ""
    port: int | None = None
    force: bool = False
    data_dir: Path | None = None
    """The local node's data directory. A Dockerfile's base images are copied from its image store and mirrors.

    If it is None, each pipeline run pulls them.
    """
    commit_status: str | None = None
    trust: Trust = field(default_factory=Trust)
    tokens: Tokens = field(default_factory=Tokens)
    refreshes_bases: bool = False
    require_tests: bool = True
    flags_to_save: Mapping[str, str] | None = None


async def initialize(options: Options, namespace: str, client: RestClient | None, say: Progress) -> None:
    """Write the project's files, except those that exist. With a ``client``, install them in its cluster."""
    approver = Approver(options.trust, options.directory, f"pipeline {namespace}", options.data_dir, say)
    installation = Installation(client, say, approver) if client else None
    if (directory := project_directory(options.directory)) != options.directory:
        Boundary.of(options.directory, options.trust.allowed_paths).check(directory, "the folder")
        say(f"the project is in {directory}")
        options = replace(options, directory=directory)
    if installation:
        await installation.require_controller()
    registry = options.registry or (await installation.local_registry() if installation else _DEFAULT_REGISTRY)
    flow = await _plan(options, namespace, registry, say, has_cluster=client is not None)
    if installation and not options.force:
        check_kept_url(flow, options.directory, say)
        check_kept_image(flow, options.directory, say)
    if installation and options.data_dir and is_loopback(registry):
        settings = load_settings(Layout(options.data_dir))
        if settings and settings.advertise_address:  # other machines can only pull from this one's registry
            flow = replace(flow, node=settings.effective_node_name)
    await _write_files(flow, options, say)
    for note in flow.stages.notes:
        say(f"note: {note}")
    if namespace == options.staging:
        say(
            f"warning: runs and staging share the namespace {namespace}, so whoever can push can take the signing key "
            "and the trigger's token: give -n or --staging another namespace"
        )
    if client is None or installation is None:
        return
    pin_kept_bases(flow, options.directory, say)
    images = ToolImages(registry, user_access(), say, options.force)

    async def image_of(kind: str) -> str:
        return options.tools_image or await pinned_tool_image(client, images, kind)

    source = await installation.install(flow, options.directory, image_of, options.tokens)
    if url := source.get("status", {}).get("address", {}).get("url"):
        say(f"add a webhook for pushes, as application/json, that reaches {url}; this prints its secret:")
        say(f"  sextant -n {namespace} get secret {flow.webhook_secret} -o jsonpath={{.data.token}} | base64 -d")
    say(f"commit .tekton and push to {flow.repository.branch}, then: sextant -n {namespace} pipeline logs --last")


async def _write_files(flow: Flow, options: Options, say: Progress) -> None:
    for name, text in flow.files().items():
        file = options.directory / name
        if is_written := options.force or not file.exists():
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text, "utf-8")
        say(f"wrote {file}" if is_written else f"kept {file}; --force writes it anew")
    if options.flags_to_save is not None:
        SavedFlags(options.directory, options.trust, options.data_dir, say).save(options.flags_to_save)
    if await unignore(options.directory, flow.files()):
        say(f"added .tekton to {options.directory / '.gitignore'} as an exception: runs need its files in the commit")


async def _plan(options: Options, namespace: str, registry: str, say: Progress, *, has_cluster: bool) -> Flow:
    repository = await find_repository(options.directory, options.url, options.branch)
    boundary = Boundary.of(repository.root, options.trust.allowed_paths)
    check_checkout(repository, boundary)
    name = resource_name(options.name or repository.name)[:_MAX_NAME_LENGTH].rstrip("-")
    if options.name not in ("", name):
        raise DevError(f"--name: {options.name!r} is not a DNS label of at most {_MAX_NAME_LENGTH} characters")
    try:
        command = tuple(shlex.split(options.command))
    except ValueError as problem:
        raise DevError(f"--command: {problem}") from problem
    ecosystem = rules.GO if is_go(options.directory) else rules.PYPI
    proxy = options.dependency_proxy or (await _proxy_of(registry, ecosystem) if has_cluster else "")
    if not proxy:
        proxy = await _configured_index(ecosystem) if has_cluster else _PUBLIC_INDEXES[ecosystem]
        say(f"note: dependencies come straight from {proxy}: give the registry an upstream, or --dependency-proxy")
    image = f"{registry}/{namespace}/{name}"
    is_new = options.force or not (options.directory / PIPELINE).exists()
    copy_image: CopyImage | None = None
    if has_cluster and options.data_dir:
        cache = open_build_cache(Layout(options.data_dir), user_access(), say)
        copy_image = partial(copy_base_image, cache, registry, refreshes=options.refreshes_bases)
    choices = Choices(
        image=image,
        proxy=proxy,
        package=options.package,
        command=options.command,
        port=options.port,
        report_preflight=say if has_cluster and is_new else None,
        sandbox=BuildSandbox(
            boundary,
            options.data_dir or default_data_dir(),
            say,
            is_required=options.trust.is_strict,
            trust=options.trust,
        ),
    )
    stages = await stages_of(repository, choices, options.uses_dockerfile, copy_image)
    if is_new and stages.untested_because:
        obstacle = f"the pipeline cannot run the project's tests ({stages.untested_because})"
        if options.require_tests:
            raise DevError(f"{obstacle}: add --allow-untested to sign and deploy untested commits")
        say(f"warning: {obstacle}, so it signs and deploys untested commits")
    if ".gitmodules" in repository.files:
        stages.notes.append("the task fetch does not check submodules out")
    if not is_new:
        stages.notes.clear()  # they are about files that are not written
    flow = Flow(name, namespace, options.staging, image, repository, stages, options.trigger, options.interval, command)
    return replace(flow, commit_status=options.commit_status or "", proxies=(proxy, *proxy_urls()))


async def _configured_index(ecosystem: str) -> str:
    """Return the index that this machine's go or pip uses, unless its URL holds a login; else the public one."""
    if ecosystem == rules.GO:
        listed = (await run_program(go, "env", "GOPROXY")).out.decode() if (go := find_program("go")) else ""
        url = listed.replace("|", ",").partition(",")[0].strip()
    else:
        asked = await run_program(*pip_command(), "config", "get", "global.index-url")
        url = os.environ.get("PIP_INDEX_URL") or asked.out.decode().strip()
    return url if url.startswith(("https://", "http://")) and "@" not in url else _PUBLIC_INDEXES[ecosystem]


async def _proxy_of(registry: str, ecosystem: str) -> str:
    """Return the URL of the local registry's proxy for this ecosystem; "" if that is off, or needs TLS or a login."""
    if not is_loopback(registry):
        return ""
    client = HttpClient(f"http://{registry}")
    try:
        reply = await client.request("GET", PREFIXES[ecosystem], timeout_seconds=30)
    except (TransportError, TimeoutError) as problem:
        with suppress(TransportError):  # then the first failure is reported
            if (await with_scheme(default_host(registry, plain_http=True), SystemClock(), None)).scheme == "https":
                return ""
        raise DevError(f"the registry {registry} does not answer: {problem}") from problem
    finally:
        await client.close()
    return f"http://{registry}{PREFIXES[ecosystem].rstrip('/')}" if reply.status == 200 else ""
