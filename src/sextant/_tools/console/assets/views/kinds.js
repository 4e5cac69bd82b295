// Every kind that the API server has, custom ones too, by API group.
import { discover, kinds, titleOf } from "../kinds.js";
import { navigate, remember } from "../router.js";
import { address, card, element, empty, fill, heading, link, quiet } from "../ui/dom.js";

/** @param {import("../router.js").View} view */
export default async function allKinds({ query }) {
  await discover();
  const content = element("div");
  const search = element("input", {
    type: "search",
    "aria-label": "Search",
    placeholder: "Kind, group or short name",
    size: 28,
    value: query.q,
  });
  const hrefOf = (kind) => address(`/resources/${kind.id}`, { namespace: query.namespace });
  const matching = () => {
    const word = search.value.trim().toLowerCase();
    const isNamed = (kind) => kind.shortNames.includes(word);
    const found = [...kinds.values()].filter(
      (kind) => isNamed(kind) || `${kind.kind.toLowerCase()} ${kind.id}`.includes(word),
    );
    return found.sort((a, b) => Number(isNamed(b)) - Number(isNamed(a)));
  };
  function update() {
    const found = matching();
    const groups = [...new Set(found.map((kind) => kind.group))].map((group) => {
      const members = found.filter((kind) => kind.group === group);
      const entries = members.map((kind) =>
        element("li", {}, link(hrefOf(kind), titleOf(kind)), " ", quiet(kind.shortNames.join(", "))),
      );
      return card(group || "core", element("ul", {}, entries));
    });
    fill(
      content,
      groups.length ? element("div", { class: "kinds" }, groups) : empty("No such kind", "Try fewer letters."),
    );
  }
  search.addEventListener("input", () => {
    remember({ q: search.value });
    update();
  });
  search.addEventListener(
    "keydown",
    ({ key }) => key === "Enter" && matching().length && navigate(hrefOf(matching()[0])),
  );
  update();
  return [heading(["All kinds", " ", quiet(kinds.size)], search), content];
}
