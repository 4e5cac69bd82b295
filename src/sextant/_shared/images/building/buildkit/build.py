"""One run of ``buildctl build``."""

import asyncio
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from ipaddress import IPv6Address
from pathlib import Path

import orjson

from sextant._shared.foundation.files import presence
from sextant._shared.images.building.buildkit.adaptation import Adaptation, context_name
from sextant._shared.images.building.buildkit.transcript import Transcript
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.context_copy import copy_sources
from sextant._shared.images.building.dockerfile import Dockerfile
from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.images.building.network import (
    HOST_GATEWAY,
    HOST_NETWORK,
    LOOPBACK_OPTION,
    NO_NETWORK,
    TICKET_HOST,
    LoopbackServer,
    asks_for_host_network,
    has_host_step,
    host_network_refusal,
    loopback_servers,
)
from sextant._shared.images.building.request import BuildKit, Request, StepError
from sextant._shared.images.building.run_settings import context_id
from sextant._shared.images.building.steps import BuildError, run_step
from sextant._shared.images.local import LocalImage
from sextant._shared.images.oci.manifest import Descriptor, parse_manifest

_STORE = "bases"
_FORMAT = "oci-mediatypes=true,compression=gzip,compression-level=1"
"""At gzip's usual level, compressing a program takes a good part of the time of compiling an edit into it."""
_MAX_SECRET_BYTES = 500 << 10
_HOST_NETWORK_REFUSED = "network.host is not allowed"
_ONLY_FOR_BUILDAH = re.compile(r"unexpected key '(z|relabel|consistency|bind-propagation)'", re.IGNORECASE)
"""How BuildKit refuses the mount options that only buildah has."""
_MISSING_FRONT_END = re.compile(r"failed: failed to resolve source metadata for (\S+): ")
"""BuildKit is handed the base images, so the image that it cannot pull is that of ``# syntax=``."""
_TRANSLATED_OPTIONS = ("--network=", "--no-cache", "--shm-size=", "--label=", "--add-host=")
_QUIET = {"OTEL_TRACES_EXPORTER": "none", "OTEL_METRICS_EXPORTER": "none"}
"""The shell's OpenTelemetry settings are meant for the user's programs."""


class BuildKitBuild:
    """A build of ``request`` on the base images ``bases``. Preparing it reads files, so it may block."""

    def __init__(
        self, buildkit: BuildKit, request: Request, bases: Mapping[str, LocalImage], cache: BuildCache
    ) -> None:
        self._buildkit = buildkit
        self._request = request
        self._cache = cache
        self._dockerfile = dockerfile = request.dockerfile
        self._ignore = DockerIgnore.load(request.context, request.ignore_file)
        self._adaptation = Adaptation(dockerfile, request.context, self._ignore, bases, with_logins=request.with_logins)
        self._triggers = dockerfile.own_triggers()
        for image in bases.values():
            self._triggers += image.config().process.get("OnBuild") or ()
        self._has_network = NO_NETWORK not in cache.builder_options
        self._has_host_step = has_host_step(dockerfile) or any(HOST_NETWORK in one.split() for one in self._triggers)

    def obstacle(self) -> str:
        """Return what this build has under buildah and would lack under BuildKit, or ""."""
        adaptation = self._adaptation
        if not self._has_network and self._has_host_step:
            return "BuildKit refuses RUN --network=host in a build without a network"
        is_on_host = asks_for_host_network(self._dockerfile, self._cache.builder_options)
        if is_on_host and not self._buildkit.has_machines_network:
            return "without root, the host's network is for BuildKit the node's, and not this machine's"
        if (adaptation.variables or adaptation.files) and any(re.match(r"(?i)RUN\b", one) for one in self._triggers):
            return "BuildKit cannot give ONBUILD RUN this machine's proxies, CAs and registries"
        if any(
            len(value) > _MAX_SECRET_BYTES
            for value in (*adaptation.secrets.values(), *self._request.secrets.values.values())
        ):
            return "a secret, or this machine's CAs, exceed BuildKit's limit of 500 KiB"
        if re.search("[\udc80-\udcff]", "".join([self._dockerfile.text, *self._dockerfile.build_args.values()])):
            return "BuildKit takes only UTF-8 in a Dockerfile and its arguments"
        for option in self._cache.builder_options:
            if not option.startswith(_TRANSLATED_OPTIONS):
                return f"BuildKit has no option {option.partition('=')[0]}"
        return ""

    def obstacle_behind(self, error: StepError) -> str:
        """Return the cause of a failed ``run`` if buildah may well succeed, or ""."""
        if option := _ONLY_FOR_BUILDAH.search(str(error)):
            return f"BuildKit has no mount option {option[1]}"
        if front_end := _MISSING_FRONT_END.search(str(error)):
            return f"BuildKit cannot pull the front end {front_end[1]}, which buildah ignores"
        return ""

    async def run(self) -> LocalImage:
        """Build, and return the image in the build cache."""
        cache, metadata = self._cache, self._request.work / "metadata.json"
        command = [self._buildkit.client, f"--addr={self._buildkit.address}", "build", "--progress=plain"]
        command += await asyncio.to_thread(self._write_inputs)
        servers = await asyncio.to_thread(self._loopback_servers)
        command += _options(self._dockerfile, await _with_ticket(cache, servers), self._buildkit.gateway)
        namespace = await cache.secret_name(self._request.cache_namespace)  # a front end may name any that it knows
        command.append(f"--opt=build-arg:BUILDKIT_CACHE_MOUNT_NS={namespace}")  # the last one wins
        command += self._network_options(servers)
        folder = str(cache.content.blobs.absolute()).replace('"', '""')
        exporter = f'type=sextant-blobs,"folder={folder}",shared-key={context_id(self._request.context)}'
        command += [f"--output={exporter},{_FORMAT}", f"--metadata-file={metadata}"]
        transcript = Transcript(cache.progress, self._adaptation.added_flags)
        try:
            await run_step(f"building {self._dockerfile.path}", command, transcript.take, env=_QUIET)
        except BuildError as error:
            if not transcript.error:
                raise
            place = f"{self._dockerfile.path}:{transcript.failed_line}".removesuffix(":0")
            if self._has_network and _HOST_NETWORK_REFUSED in transcript.error:
                raise host_network_refusal(f"{place} or its base image") from error
            raise StepError(f"building {place} failed: {transcript.error}", transcript.failed_output) from error
        manifest = cache.content.read(orjson.loads(metadata.read_bytes())["containerimage.digest"])
        return LocalImage(cache.content, Descriptor.of(parse_manifest(manifest).media_type, manifest))

    def _loopback_servers(self) -> list[LoopbackServer]:
        return loopback_servers(self._dockerfile, self._request.network) if self._has_network else []

    def _network_options(self, servers: Sequence[LoopbackServer]) -> list[str]:
        """Return the flags that let steps reach what the user has granted or configured of this machine."""
        has_host = self._has_network and self._request.network.has_host  # RUN --network=host would override "none"
        flags = ["--allow=network.host"] if has_host else []
        if servers:
            flags.append(f"--opt={LOOPBACK_OPTION}={orjson.dumps(servers, default=tuple).decode()}")
        return flags

    def _write_inputs(self) -> list[str]:
        """Put the Dockerfile, the secrets and copies of untrusted folders in place, and return their flags."""
        request, work = self._request, self._request.work
        definition = work / "definition"
        definition.mkdir()
        (definition / "Dockerfile").write_text(self._adaptation.text, errors="surrogateescape")
        rules = request.ignore_file.read_bytes() if presence.exists(request.ignore_file) else b""
        (definition / "Dockerfile.dockerignore").write_bytes(rules + b"\n")  # if empty, the context's would apply
        sources = {"."} if self._triggers else self._dockerfile.context_sources()
        flags = ["--frontend=dockerfile.v0", f"--local=dockerfile={definition}"]
        flags.append(self._local("context", request.context, sources, self._ignore))
        flags.append(f"--oci-layout={_STORE}={self._cache.content.blobs.parents[1]}")
        for name, image in self._adaptation.images.items():
            flags.append(f"--opt=context:{name}=oci-layout://{_STORE}@{image.top.digest}")
        for name, place in self._dockerfile.used_contexts().items():
            if (folder := Path(place)).is_absolute():
                key = f"context-{context_id(folder)}"
                flags.append(f"--opt=context:{context_name(name)}=local:{key}")
                flags.append(self._local(key, folder, {"."}, DockerIgnore.load(folder)))
            else:
                flags.append(f"--opt=context:{context_name(name)}={place}")
        secrets = replace(request.secrets, values={**request.secrets.values, **self._adaptation.secrets})
        return flags + secrets.options(work)

    def _local(self, key: str, folder: Path, sources: set[str], ignore: DockerIgnore) -> str:
        """Return the flag that offers a folder under the name ``key``.

        An untrusted project's folder is copied, as a container could swap a file for a link while the client reads.
        """
        if not self._request.roots:
            return f"--local={key}={folder}"
        copy = self._request.work / key
        if not copy.exists():
            copy_sources(folder, sources, copy, ignore)
        return f"--local={key}={copy}"


async def _with_ticket(cache: BuildCache, servers: Sequence[LoopbackServer]) -> BuildCache:
    """Add the extra host by which the engine knows the steps that may reach ``servers``.

    Builds with the same servers get the same address, since BuildKit runs their common steps once.
    """
    if not servers:
        return cache
    secret = await cache.secret_name(repr(sorted(servers)))
    ticket = IPv6Address(bytes.fromhex(f"fd{secret[2:]}"))
    return cache.with_options([*cache.builder_options, f"--add-host={TICKET_HOST}:{ticket}"])


def _options(dockerfile: Dockerfile, cache: BuildCache, gateway: str) -> list[str]:
    """Return the flags for the target and the build arguments, and those that stand for ``builder_options``."""
    options = {f"build-arg:{name}": value for name, value in dockerfile.build_args.items()}
    options |= {"target": dockerfile.target.lower(), "image-resolve-mode": "local"}
    gateway = "127.0.0.1" if HOST_NETWORK in cache.builder_options else gateway
    hosts = []
    for flag, _, value in (option.partition("=") for option in cache.builder_options):
        if flag == "--network":
            options["force-network-mode"] = value
        elif flag == "--add-host":
            name, _, address = value.partition(":")
            hosts.append(f"{name}={gateway if address == HOST_GATEWAY else address}")
        elif flag == "--label":
            name, _, text = value.partition("=")
            options[f"label:{name}"] = text
        else:
            options[flag.removeprefix("--")] = value
    if hosts:
        options["add-hosts"] = ",".join(hosts)
    if not cache.reuses_steps:
        options["no-cache"] = ""
    return [f"--opt={name}={value}" for name, value in options.items()]
