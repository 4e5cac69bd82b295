"""Evaluates one policy on admission requests."""

import asyncio
import base64
import logging
from concurrent.futures import ThreadPoolExecutor
from typing import Annotated

import msgspec

from sextant._cluster.addons.admissionpolicy.kinds import Spec
from sextant._cluster.addons.admissionpolicy.program import ProgramGuest
from sextant._cluster.addons.admissionpolicy.wapc import HostCall, WapcGuest
from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wasm.errors import WasmError
from sextant._shared.wasm.guest import Limits, Module

THREADS = 2
OUTPUT_BYTES = 8 << 20

logger = logging.getLogger("sextant.policies")


class _SettingsVerdict(msgspec.Struct):
    valid: bool
    message: str | None = None


class _Verdict(msgspec.Struct):
    accepted: bool
    message: str | None = None
    code: Annotated[int, msgspec.Meta(ge=0, le=65535)] | None = None
    mutated_object: JSONObject | None = None
    audit_annotations: dict[str, str] | None = None
    warnings: list[str] | None = None


class Evaluator:
    """Runs a Kubewarden policy on admission requests.

    Each request gets a fresh WebAssembly instance, and each policy has its own threads.
    """

    def __init__(self, name: str, spec: Spec, module: Module, host_call: HostCall, clock: Clock) -> None:
        self.spec = spec
        self.module = module
        self._name = name
        self._host_call = host_call
        self._clock = clock
        self._limits = Limits(spec.timeout_eval_seconds, output_bytes=OUTPUT_BYTES)
        self._threads = ThreadPoolExecutor(THREADS, thread_name_prefix="policy")  # they end when it is collected

    async def check_settings(self) -> None:
        verdict = await self._ask("validate_settings", self.spec.settings or {}, _SettingsVerdict)
        if not verdict.valid:
            raise WasmError(f"Policy settings are invalid: {verdict.message or 'no reason given':.1000}")

    async def review(self, request: JSONObject) -> JSONObject:
        """Evaluate a request and return the AdmissionReview response, without its uid.

        Raises:
            WasmError: the module returned no valid verdict.

        """
        verdict = await self._ask("validate", {"request": request, "settings": self.spec.settings or {}}, _Verdict)
        if self.spec.mode == "monitor":
            if not verdict.accepted:
                logger.info("%s would refuse %r: %.1000r", self._name, request.get("name"), verdict.message)
            return {"allowed": True}
        response = {
            "allowed": verdict.accepted,
            "warnings": verdict.warnings,
            "auditAnnotations": verdict.audit_annotations,
        }
        if not verdict.accepted:
            return {**response, "status": {"message": self.spec.message or verdict.message, "code": verdict.code}}
        before, after = request.get("object"), verdict.mutated_object
        if after is None or after == before:
            return response
        if not self.spec.mutating or not before:
            raise WasmError("the policy attempted to mutate the request, which it is not allowed to do")
        patch = base64.b64encode(msgspec.json.encode(_patch(before, after))).decode()
        return {**response, "patchType": "JSONPatch", "patch": patch}

    def _invoke(self, operation: str, payload: bytes) -> bytes:
        if "__guest_call" in self.module.functions:
            return WapcGuest(self.module, self._limits, self._host_call).invoke(operation, payload)
        if "_start" in self.module.functions:
            return bytes(ProgramGuest(self.module, self._limits, self._host_call, operation, payload).output)
        raise WasmError("the module is no policy: it exports neither __guest_call nor _start")

    async def _ask[T](self, operation: str, question: object, answer: type[T]) -> T:
        def ask() -> T:
            return msgspec.json.decode(self._invoke(operation, msgspec.json.encode(question)), type=answer)

        try:
            async with timeout(self._clock, self.spec.timeout_seconds):
                return await asyncio.get_running_loop().run_in_executor(self._threads, ask)
        except TimeoutError:
            raise WasmError(f"{operation}: no answer within {self.spec.timeout_seconds} s") from None
        except (msgspec.DecodeError, ValueError, RecursionError) as error:
            raise WasmError(f"{operation}: invalid answer: {error}") from error


def _patch(before: JSONObject, after: JSONObject) -> list[JSONObject]:
    def path(key: str) -> str:
        return "/" + key.replace("~", "~0").replace("/", "~1")

    removed: list[JSONObject] = [{"op": "remove", "path": path(key)} for key in before if key not in after]
    return removed + [
        {"op": "add", "path": path(key), "value": value} for key, value in after.items() if before.get(key) != value
    ]
