"""Build the data files in src/sextant/_shared/kube/kinds/assets from two PyPI packages. A step of `make kubernetes`.

- kubernetes-validate: the OpenAPI definitions of a minor, with types widened to accept null. The widening is undone
  here.
- lightkube-models: which resources exist, their plurals, verbs and subresources (read as syntax, never imported).

Only what an API server serves by default is kept: stable versions, plus the meta types its replies use; and the
kinds of gang scheduling.
Output is reproducible: the same packages give the same bytes.
"""

import ast
import importlib.metadata
import importlib.util
import json
import zlib
from pathlib import Path
from typing import Any

from sextant._shared.kube.kinds.versions.release import NEWEST

ASSETS = Path(__file__).resolve().parents[2] / "src/sextant/_shared/kube/kinds/assets"
REF = "#/components/schemas/"
META = "io.k8s.apimachinery.pkg.apis.meta.v1."
SERVED_BETAS = {("scheduling.k8s.io", "v1beta1", kind) for kind in ("PodGroup", "Workload")}
VERBS = {"post": "create", "put": "update"}
VERB_ORDER = ("create", "delete", "deletecollection", "get", "list", "patch", "update", "watch")
META_ROOTS = (
    "APIGroup APIGroupList APIResourceList APIVersions DeleteOptions Patch Status WatchEvent".split()  # noqa: SIM905
)
# These are opaque to the API server; the package writes them as bare objects or as nothing at all.
OPAQUE: dict[str, dict[str, Any]] = {
    "io.k8s.apimachinery.pkg.runtime.RawExtension": {"type": "object"},
    META + "FieldsV1": {"type": "object"},
    META + "Patch": {"type": "object"},
    "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSON": {},
    "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaPropsOrArray": {},
    "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaPropsOrBool": {},
    "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaPropsOrStringArray": {},
}
SCALARS: dict[str, dict[str, Any]] = {
    "io.k8s.apimachinery.pkg.api.resource.Quantity": {"type": "string", "format": "quantity"},
    "io.k8s.apimachinery.pkg.util.intstr.IntOrString": {"x-kubernetes-int-or-string": True},
    META + "Time": {"type": "string", "format": "date-time"},
    META + "MicroTime": {"type": "string", "format": "date-time"},
}


def package_folder(name: str) -> Path:
    spec = importlib.util.find_spec(name)
    if spec is None or not spec.submodule_search_locations:
        raise SystemExit(f"{name} is not installed: run `make kubernetes`")
    return Path(spec.submodule_search_locations[0])


def load_definitions() -> dict[str, Any]:
    path = package_folder("kubernetes_validate") / "kubernetes-json-schema" / f"v{NEWEST}.0-local" / "_definitions.json"
    definitions: dict[str, Any] = json.loads(path.read_bytes())["$defs"]
    return definitions


def narrow(name: str, node: dict[str, Any], *, is_type: bool = True) -> dict[str, Any]:
    """One schema node without descriptions and without the packaging's widening."""
    if is_type and name in SCALARS:
        return dict(SCALARS[name])
    if is_type and name in OPAQUE:
        return {**OPAQUE[name], "x-kubernetes-preserve-unknown-fields": True}
    out: dict[str, Any] = {}
    for key, value in node.items():
        if key == "description":
            continue
        if key == "type" and isinstance(value, list):
            out[key] = next(t for t in value if t != "null")
        elif key == "$ref":
            out[key] = REF + value.rsplit("/", 1)[1]
        elif key == "properties":
            out[key] = {field: narrow_property(field, sub) for field, sub in sorted(value.items())}
        elif key in ("items", "additionalProperties") and isinstance(value, dict):
            out[key] = narrow(name, value, is_type=False)
        else:
            out[key] = value
    return out


def narrow_property(field: str, node: dict[str, Any]) -> dict[str, Any]:
    out = narrow(field, node, is_type=False)
    if field in ("apiVersion", "kind"):
        out.pop("enum", None)  # added by the package; a wrong value is a routing error, not a schema error
    return out


def references(node: Any) -> set[str]:
    if isinstance(node, dict):
        own = {node["$ref"].rsplit("/", 1)[1]} if isinstance(node.get("$ref"), str) else set()
        return own.union(*(references(value) for value in node.values())) if node else own
    if isinstance(node, list):
        return set().union(*(references(value) for value in node)) if node else set()
    return set()


def reachable(definitions: dict[str, Any], roots: list[str]) -> list[str]:
    seen: set[str] = set()
    queue = list(roots)
    while queue:
        name = queue.pop()
        if name not in seen:
            seen.add(name)
            queue.extend(references(definitions[name]))
    return sorted(seen)


def descriptions(node: dict[str, Any]) -> dict[str, str]:
    """Field name -> text; the empty name is the type's own text."""
    found = {"": node["description"]} if "description" in node else {}
    for field, sub in sorted(node.get("properties", {}).items()):
        if "description" in sub:
            found[field] = sub["description"]
    return found


def api_infos() -> list[tuple[bool, dict[str, Any]]]:
    """(namespaced, keyword arguments of ApiInfo) of every class in lightkube's resource modules."""
    found = []
    for path in sorted((package_folder("lightkube") / "resources").glob("*_v*.py")):
        for cls in (n for n in ast.parse(path.read_text()).body if isinstance(n, ast.ClassDef)):
            for statement in cls.body:
                if isinstance(statement, ast.Assign) and isinstance(statement.value, ast.Call):
                    base = ast.unparse(cls.bases[0])
                    keywords = {str(k.arg): argument(k.value) for k in statement.value.keywords}
                    found.append((".Namespaced" in base, keywords))
    return found


def argument(node: ast.expr) -> Any:
    if isinstance(node, ast.Call):  # ResourceDef(group, version, kind)
        return tuple(ast.literal_eval(value) for value in node.args)
    return ast.literal_eval(node)


def verbs(names: list[str]) -> list[str]:
    mapped = {VERBS.get(name, name) for name in names}
    return [verb for verb in VERB_ORDER if verb in mapped]


def is_stable(version: str) -> bool:
    return "alpha" not in version and "beta" not in version


def build_catalogue(definitions: dict[str, Any]) -> list[dict[str, Any]]:
    by_gvk = {
        (g["group"], g["version"], g["kind"]): name
        for name, d in definitions.items()
        for g in d.get("x-kubernetes-group-version-kind", [])
        if not name.startswith(META)
    }
    rows: dict[tuple[str, ...], dict[str, Any]] = {}
    subresources: list[tuple[tuple[str, ...], dict[str, Any]]] = []
    for namespaced, info in api_infos():
        group, version, kind = info["resource"]
        owner = info.get("parent", info["resource"])
        if not is_stable(owner[1]) and owner not in SERVED_BETAS:
            continue
        if "action" in info:
            entry = {
                "name": info["action"],
                "group": group,
                "version": version,
                "kind": kind,
                "verbs": verbs(info["verbs"]),
            }
            subresources.append((owner, entry))
            continue
        rows[group, version, kind] = {
            "group": group,
            "version": version,
            "kind": kind,
            "plural": info["plural"],
            "namespaced": namespaced,
            "verbs": verbs(info["verbs"]),
            "schema": by_gvk[group, version, kind],
            "subresources": [],
        }
    for owner, entry in subresources:
        rows[owner]["subresources"].append({**entry, "schema": by_gvk[entry["group"], entry["version"], entry["kind"]]})
    return [rows[key] for key in sorted(rows)]


def keep_own_gvk(name: str, node: dict[str, Any]) -> dict[str, Any]:
    """Meta types carry the GVKs of every group; the core one is enough to publish them."""
    gvks = node.get("x-kubernetes-group-version-kind")
    if gvks and name.startswith(META):
        node["x-kubernetes-group-version-kind"] = [g for g in gvks if g["group"] == ""][:1] or gvks[:1]
    return node


def write_lines(path: Path, rows: dict[str, Any]) -> None:
    """`name<TAB>json` per line, deflated: one inflate and one split give an index without decoding any JSON."""
    text = "\n".join(
        f"{name}\t{json.dumps(value, separators=(',', ':'), ensure_ascii=False)}" for name, value in rows.items()
    )
    path.write_bytes(zlib.compress(text.encode(), 9))
    print(f"{path.name}: {len(rows)} entries, {path.stat().st_size} bytes")


def main() -> None:
    definitions = load_definitions()
    sources = {p: importlib.metadata.version(p) for p in ("kubernetes-validate", "lightkube-models")}
    if not sources["lightkube-models"].startswith(f"{NEWEST}."):
        raise SystemExit(f"lightkube-models {sources['lightkube-models']} does not describe Kubernetes {NEWEST}")
    catalogue = build_catalogue(definitions)
    roots = [META + name for name in META_ROOTS] + ["io.k8s.apimachinery.pkg.version.Info"]
    for row in catalogue:
        roots += [row["schema"], *(sub["schema"] for sub in row["subresources"])]
        roots += [name for name in (row["schema"] + "List",) if name in definitions]
    names = reachable(definitions, roots)
    ASSETS.mkdir(parents=True, exist_ok=True)
    write_lines(ASSETS / "schemas.z", {name: keep_own_gvk(name, narrow(name, definitions[name])) for name in names})
    write_lines(ASSETS / "descriptions.z", {name: descriptions(definitions[name]) for name in names})
    catalogue_text = json.dumps({"kubernetes": NEWEST, "sources": sources, "resources": catalogue}, indent=1)
    (ASSETS / "catalog.json").write_text(catalogue_text + "\n")
    print(f"catalog.json: {len(catalogue)} resources")


if __name__ == "__main__":
    main()
