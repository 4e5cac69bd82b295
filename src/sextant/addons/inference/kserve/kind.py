"""The supported subset of KServe's InferenceService API, ``serving.kserve.io/v1beta1``."""

from typing import Annotated, Any, Literal

from msgspec import Meta, Struct

from sextant.client.controller import CustomResource, cel, crd

_ONE_RUNTIME = Meta(description="Has no effect: there is one runtime.")
_ONE_PROCESS = Meta(description="Has no effect: models share one process.")


class ModelFormat(Struct):
    name: Literal["onnx", "triton"]
    version: str | None = None


class ModelSpec(Struct, rename="camel"):
    storage_uri: Annotated[str, Meta(min_length=1, description="oci://, https://, http://, pvc:// or file://.")]
    model_format: ModelFormat | None = None
    protocol_version: Literal["v2", "grpc-v2"] | None = None
    runtime: Annotated[str, _ONE_RUNTIME] | None = None
    runtime_version: Annotated[str, _ONE_RUNTIME] | None = None
    name: Annotated[str, _ONE_PROCESS] | None = None
    ports: Annotated[list[dict[str, Any]], _ONE_PROCESS] | None = None
    resources: Annotated[dict[str, Any], _ONE_PROCESS] | None = None


class Predictor(Struct, rename="camel"):
    model: ModelSpec | None = None
    onnx: ModelSpec | None = None
    triton: ModelSpec | None = None
    min_replicas: Annotated[int, _ONE_PROCESS] | None = None
    max_replicas: Annotated[int, _ONE_PROCESS] | None = None
    scale_target: Annotated[int, _ONE_PROCESS] | None = None
    scale_metric: Annotated[str, _ONE_PROCESS] | None = None
    canary_traffic_percent: (
        Annotated[int, Meta(ge=0, le=100, description="The share of the newest revision.")] | None
    ) = None


class Spec(Struct):
    predictor: Predictor


class Revision(Struct, frozen=True, rename="camel"):
    version: int
    storage_uri: str


class Status(Struct, rename="camel", omit_defaults=True):
    url: str = ""
    latest_ready: Revision | None = None
    latest_rolled_out: Revision | None = None
    """The last revision that had all the traffic. It gets the traffic that a canary does not."""
    latest_percent: int | None = None


@crd(
    group="serving.kserve.io",
    version="v1beta1",
    short=["isvc"],
    printer={
        "URL": ".status.url",
        "Ready": '.status.conditions[?(@.type=="Ready")].status',
        "Latest": ".status.latestPercent",
    },
    rules=[
        cel(
            (
                "[has(self.predictor.model), has(self.predictor.onnx), "
                "has(self.predictor.triton)].exists_one(is_set, is_set)"
            ),
            "a predictor has one of model, onnx and triton",
        )
    ],
)
class InferenceService(CustomResource[Spec, Status]):
    """KServe's InferenceService resource: a model to serve, and the traffic split between its revisions."""
