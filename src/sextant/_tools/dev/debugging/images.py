"""The images that bring a debugger into a pod as a volume, so that the application's own image needs none."""

import asyncio
import hashlib
import tempfile
from importlib import resources
from pathlib import Path

from sextant._shared.images.building.builder import build_image
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.leftovers import WORK_PREFIX
from sextant._shared.images.building.python import pip_command
from sextant._shared.images.building.recipe import Copy, Recipe
from sextant._shared.images.building.steps import run_step
from sextant._shared.images.local import LocalImage
from sextant._tools.dev.debugging.runtimes import Runtime

DEBUGPY = "debugpy==1.8.21"
"""The last release for Python 3.8 and 3.9. Its pure wheel runs on any processor and C library."""
_HOOKS = {Runtime.PYTHON: "sitecustomize.py.txt", Runtime.NODE: "inspect.cjs"}


async def debugger_image(runtime: Runtime, cache: BuildCache) -> LocalImage:
    """Return the image of a runtime's hook, with debugpy for Python. The caller must have locked the cache."""
    hook = (resources.files("sextant._tools.dev.debugging") / _HOOKS[runtime]).read_bytes()
    key = f"debugger {DEBUGPY} {hashlib.sha256(hook).hexdigest()}"
    if image := cache.image(key):
        return image
    with tempfile.TemporaryDirectory(dir=cache.root, prefix=WORK_PREFIX) as work:
        await asyncio.to_thread(Path(work, _HOOKS[runtime].removesuffix(".txt")).write_bytes, hook)
        if runtime is Runtime.PYTHON:
            cache.progress(f"downloading {DEBUGPY} with pip")
            pure_wheel = ["--only-binary=:all:", "--platform=any", "--implementation=py", "--no-deps", "--no-compile"]
            command = [*pip_command(), "install", f"--target={work}/packages", "--no-input", *pure_wheel, DEBUGPY]
            await run_step(f"downloading {DEBUGPY}", command, env={"PIP_USER": "0"})
        recipe = Recipe(files=(Copy(".", "/"),))
        return cache.remember_image(key, await build_image(recipe, Path(work), cache.content, cache.access))
