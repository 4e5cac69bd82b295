"""``pull``. Images are the node's, so it also works while ``dev`` runs the project."""

from dataclasses import dataclass
from typing import Annotated

from sextant._shared.images.oci.reference import parse_reference
from sextant._tools.compose.cluster.pulling import try_pulls
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.definition import Definition
from sextant._tools.compose.dispatch import run_in_session
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.flags import Flag, NoProgress, Services
from sextant._tools.compose.settings import Command, Settings


@dataclass(frozen=True, kw_only=True)
class PullOptions:
    ignore_pull_failures: Annotated[
        bool, Flag("--ignore-pull-failures", "Succeed even if an image cannot be pulled.")
    ] = False
    ignore_buildable: Annotated[bool, Flag("--ignore-buildable", "Leave out the images that can be built.")] = False
    include_deps: Annotated[bool, Flag("--include-deps", "Also pull the services that they depend on.")] = False
    policy: Annotated[
        str | None, Flag("--policy", "Whether to pull an image that is there.", choices="always missing")
    ] = None
    quiet: NoProgress = False
    parallel: Annotated[bool, Flag("--parallel")] = False
    no_parallel: Annotated[bool, Flag("--no-parallel")] = False
    services: Services = ()


def pull(settings: Settings, options: PullOptions) -> None:
    run_in_session(settings.quiet_if(options.quiet), lambda session: _pull(session, options))


async def _pull(session: Session, options: PullOptions) -> None:
    definition = await session.open(options.services)
    named = options.services or definition.services
    keys = definition.with_dependencies(named) if options.include_deps else list(named)
    images = [definition.image(key) for key in keys if not await _is_skipped(session, definition, key, options)]
    builders = {definition.image(key): builder for key in keys if (builder := definition.builder_of(key))}
    failures = await try_pulls(session, images)
    if unbuilt := sorted(builders[image] for image in builders.keys() & failures.keys()):
        command = f"sextant compose build {' '.join(unbuilt)}"
        session.output.warn(f"Some service image(s) must be built from source by running:\n    {command}")
    if failures and not options.ignore_pull_failures:
        raise RefusalError("\n".join(failures.values()))


async def _is_skipped(session: Session, definition: Definition, key: str, options: PullOptions) -> bool:
    service = definition.services[key]
    image = definition.image(key)
    policy = options.policy or service.get("pull_policy")
    if "image" not in service:
        reason = "No image to be pulled"
    elif policy in ("never", "build"):
        reason = f"pull_policy is {policy}"
    elif options.ignore_buildable and "build" in service:
        reason = "Image can be built"
    elif (
        policy == "missing"
        and not str(parse_reference(image)).endswith(":latest")
        and await session.runtime.image_id(image)
    ):
        reason = "Image is already present locally"
    else:
        return False
    session.output.event("Image", image, f"Skipped {reason}")
    return True


PULL = Command(PullOptions, pull)
