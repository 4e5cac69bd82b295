// An object as YAML. Saving first shows the diff of a dry run.
import { confirm } from "../actions.js";
import { json, may, request } from "../api.js";
import { editor } from "../editor.js";
import { pathOf } from "../kinds.js";
import { here, navigate } from "../router.js";
import { button, element, empty, fill, quiet, show } from "../ui/dom.js";

/** @param {import("../views/object.js").Tab} tab */
export default async function yamlTab({ kind, object, signal }) {
  const { namespace, name } = object.metadata;
  const path = pathOf(kind, namespace, name);
  async function load() {
    const isEditable = await may({ verb: "update", group: kind.group, resource: kind.plural, namespace, name });
    const { node, text } = await editor(await (await request(`yaml${path}`, { signal })).text(), isEditable);
    const notice = element("div", { role: "status" });
    async function review() {
      const { diff, warnings, reviewed } = await json(`yaml${path}`, { method: "POST", body: text(), signal });
      if (!diff.length) return element("p", {}, "Saving would change nothing.");
      const lines = diff.map((line) => element({ "+": "ins", "-": "del" }[line[0]] ?? "span", {}, line));
      const content = [
        element("pre", { class: "diff", tabindex: 0 }, lines),
        warnings.map((one) => element("p", { class: "note" }, one)),
      ];
      confirm(`Save ${kind.kind} ${name}`, content, "Save", async () => {
        const options = { method: "PUT", type: "application/yaml", body: reviewed };
        await request(`kubernetes${path}?fieldValidation=Strict`, options).catch((error) => {
          if (error.code !== 409) throw error;
          throw new Error(`Nothing was saved: ${kind.kind} ${name} has changed since this review. Review it again.`);
        });
        navigate(here({}));
      });
      return "";
    }
    const hint = quiet(
      isEditable ? "Changes are tried in a dry run before they are saved." : "You may not change this object.",
    );
    const controls = [
      button("Reload", () => navigate(here({}))),
      isEditable && button("Review changes", () => show(notice, review), { class: "main" }),
    ];
    return [element("div", { class: "row toolbar" }, hint, controls), notice, node];
  }
  if (kind.id !== "secrets") return load();
  const content = element("div");
  return fill(
    content,
    empty(
      "This YAML contains the Secret's data",
      element(
        "p",
        {},
        button("Reveal", () => show(content, load)),
      ),
    ),
  );
}
