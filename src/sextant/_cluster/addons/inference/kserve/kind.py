"""The supported subset of KServe's InferenceService API, ``serving.kserve.io/v1beta1``."""

from collections.abc import Iterator
from typing import Annotated, Any, Literal, get_args

from msgspec import Meta, Struct
from msgspec.structs import fields

from sextant._shared.kube.client.controller.custom import CustomResource, cel, crd

_ONE_RUNTIME = Meta(description="Has no effect: there is one runtime.")
_ONE_PROCESS = Meta(description="Has no effect: models share one process.")
_NAME = "^([a-z0-9]([-a-z0-9.]*[a-z0-9])?)?$"


class ModelFormat(Struct):
    name: Literal["onnx", "triton"]
    version: str | None = None


class ModelSpec(Struct, rename="camel"):
    storage_uri: Annotated[str, Meta(min_length=1, description="oci://, https://, http://, gs://, pvc:// or file://.")]
    model_format: ModelFormat | None = None
    protocol_version: Literal["v2", "grpc-v2"] | None = None
    runtime: Annotated[str, _ONE_RUNTIME] | None = None
    runtime_version: Annotated[str, _ONE_RUNTIME] | None = None
    name: Annotated[str, _ONE_PROCESS] | None = None
    ports: Annotated[list[dict[str, Any]], _ONE_PROCESS] | None = None
    resources: Annotated[dict[str, Any], _ONE_PROCESS] | None = None


class SecretReference(Struct):
    name: Annotated[str, Meta(max_length=253, pattern=_NAME)]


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
    service_account_name: (
        Annotated[str, Meta(max_length=253, pattern=_NAME, description="Its pull secrets apply if none are listed.")]
        | None
    ) = None
    image_pull_secrets: (
        Annotated[list[SecretReference], Meta(max_length=64, description="Logins for oci://.")] | None
    ) = None
    timeout: Annotated[int, Meta(ge=0, le=1 << 30, description="The time limit of a request, in seconds.")] | None = (
        None
    )
    node_selector: Annotated[dict[str, str], _ONE_PROCESS] | None = None
    affinity: Annotated[dict[str, Any], _ONE_PROCESS] | None = None
    tolerations: Annotated[list[dict[str, Any]], _ONE_PROCESS] | None = None

    def ignored_fields(self) -> list[str]:
        """Return the paths of the fields that are set although they have no effect."""
        return list(_ignored_fields(self))


def _ignored_fields(part: Struct, prefix: str = "") -> Iterator[str]:
    for field in fields(part):
        value, notes = getattr(part, field.name), [note for one in get_args(field.type) for note in get_args(one)]
        if isinstance(value, Struct):
            yield from _ignored_fields(value, f"{prefix}{field.encode_name}.")
        elif value not in (None, "", [], {}) and (_ONE_RUNTIME in notes or _ONE_PROCESS in notes):
            yield prefix + field.encode_name


class Spec(Struct):
    predictor: Predictor


class Revision(Struct, frozen=True, rename="camel", omit_defaults=True):
    version: int
    storage_uri: str
    digest: str = ""
    """The digest of the manifest or download when the revision was first loaded. Registries are asked for this."""


class Address(Struct):
    url: str


class Status(Struct, rename="camel", omit_defaults=True):
    url: str = ""
    latest_ready: Revision | None = None
    latest_rolled_out: Revision | None = None
    """The last revision that had all the traffic. It gets the traffic that a canary does not."""
    latest_percent: int | None = None
    address: Address | None = None
    """Where pods reach the model."""
    previous_rolled_out: Revision | None = None
    """The revision that the last promotion has replaced, until the next canary. A rollback returns to it."""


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
