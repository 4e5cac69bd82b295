"""An operator that copies each Page's spec into a ConfigMap, and counts its entries in the status."""

from msgspec import Struct

from sextant.client.controller import Context, CustomResource, Operator, crd
from sextant.client.resources import CONFIGMAPS

app = Operator("pages")


class PageStatus(Struct):
    entries: int = 0


@crd(group="bench.example")
class Page(CustomResource[dict[str, str], PageStatus]): ...


@app.reconciler(Page, owns=[CONFIGMAPS], concurrency=8)
async def publish(page: Page, ctx: Context[Page]) -> None:
    await ctx.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": page.name}, "data": page.spec})
    ctx.status.entries = len(page.spec)


if __name__ == "__main__":
    app.main()
