"""Fetches and compiles WebAssembly modules."""

import asyncio
import hashlib
import logging

from sextant._shared.images.artifacts import WASM_TYPES
from sextant._shared.images.locations import fetch_file
from sextant._shared.wasm.errors import WasmError
from sextant._shared.wasm.guest import HostFunctions, Module
from sextant._shared.wire.egress import EgressPolicy

MAX_MODULE_BYTES = 128 << 20

logger = logging.getLogger("sextant.wasm")


async def load_module(
    location: str, host: HostFunctions, image_policy: str = "", *, egress: EgressPolicy | None = None
) -> Module:
    """Fetch, verify and compile a WebAssembly module, and link it with the host functions ``host``.

    ``location`` is a path, a URL or an OCI reference. If an ``image_policy`` file is given, one of its policies must
    accept the module. ``egress`` restricts the connections made to fetch it.
    """
    code = await fetch_file(location, MAX_MODULE_BYTES, image_policy, WASM_TYPES, egress=egress)
    logger.info("compiling %s, sha256:%s", location, hashlib.sha256(code).hexdigest())
    try:
        return await asyncio.to_thread(Module, code, host)
    except WasmError as error:
        raise WasmError(f"{location}: {error}") from error
