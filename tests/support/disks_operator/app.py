"""Release 0 has no webhook, and release 1 has two. Release 2 adds a version, moves both to it, and adds two more."""

import os

from msgspec import Struct

from sextant.client.controller import CustomResource, DeniedError, Operator, crd
from sextant.client.types import CONFIGMAPS


class OldSpec(Struct):
    size: int


class Spec(Struct):
    gigabytes: int


class Status(Struct):
    release: int = -1


@crd(group="example.com", kind="Disk")
class OldDisk(CustomResource[OldSpec, Status]):
    """A {{disk}}."""


@crd(group="example.com", version="v2", storage=False)
class Disk(CustomResource[Spec, Status]):
    pass


def release(number):
    app = Operator("disks")
    kind, field = (Disk, "gigabytes") if number >= 2 else (OldDisk, "size")

    @app.reconciler(kind)
    async def reconcile(_disk, ctx):
        ctx.status.release = number

    if number >= 2:
        add_second_release(app)
    if number >= 1:

        @app.validator(kind)
        async def limit(disk, _request):
            if disk["spec"][field] > 100:
                raise DeniedError("too large")

        @app.mutator(kind)
        async def round_up(disk, _request):
            disk["spec"][field] += disk["spec"][field] % 2

    return app


def add_second_release(app):
    @app.converter(OldDisk, Disk)
    def upgrade(disk):
        if "size" in disk.get("spec", {}):
            disk["spec"]["gigabytes"] = disk["spec"].pop("size")

    @app.converter(Disk, OldDisk)
    def downgrade(disk):
        if "gigabytes" in disk.get("spec", {}):
            disk["spec"]["size"] = disk["spec"].pop("gigabytes")

    @app.validator(Disk)
    async def no_zero(disk, _request):
        if disk["spec"]["gigabytes"] == 0:
            raise DeniedError("too small")

    @app.mutator(CONFIGMAPS, labels={"disks": True})
    async def stamp(config_map, _request):
        config_map["data"]["stamp"] = "2"


if __name__ == "__main__":
    release(int(os.environ["RELEASE"])).main()
