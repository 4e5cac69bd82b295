"""Modules from a registry are verified like images."""

import json

import pytest

from sextant._shared.images.artifacts import push_artifact
from sextant._shared.images.errors import ImageError, VerificationError
from sextant._shared.wasm.loading import load_module
from tests.support.registries import policy, serving

pytest.importorskip("wasmtime")


async def test_only_what_a_policy_accepts_is_compiled(tmp_path):
    async with serving(tmp_path) as registry:
        digests = {}
        for name in ("good", "bad"):
            async with registry.open(f"plugin:{name}") as repository:
                code = f'(module (memory (export "memory") 1) (func (export "{name}")))'.encode()
                digests[name] = (await push_artifact(repository, code, "application/wasm")).digest
        file, name = tmp_path / "policy.json", f"registry://{registry.address}/plugin"
        file.write_text(json.dumps(policy({"digests": [digests["good"]]})))
        assert (await load_module(f"{name}@{digests['good']}", {}, str(file))).functions == {"good"}
        with pytest.raises(VerificationError):
            await load_module(f"{name}:bad", {}, str(file))
        with pytest.raises(ImageError, match="not in a registry"):
            await load_module("plugin.wasm", {}, str(file))
