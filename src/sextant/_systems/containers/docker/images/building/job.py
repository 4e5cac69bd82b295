"""What a build's worker is to do."""

import msgspec


class Job(msgspec.Struct):
    """A build of the context in the file ``archive``. ``cache`` and ``runtime`` are folders."""

    dockerfile: str
    target: str
    build_args: dict[str, str]
    buildah_options: list[str]
    network_options: list[str]
    closed_ranges: list[str]
    reuses_steps: bool
    archive: str = ""
    cache: str = ""
    runtime: str = ""
