// What the metrics pages need beyond the shared components.
import { element, fill, heading, quiet } from "./ui/dom.js";

// A page with a search box. `render` is given a test of whether an object contains all the words.
export function searchable(title, nothing, render) {
  const content = element("div");
  const search = element("input", { type: "search", placeholder: "Filter", "aria-label": "Filter", oninput: update });
  search.value = new URLSearchParams(location.search).get("search") ?? "";
  const texts = (one) =>
    one && typeof one === "object" ? Object.values(one).map(texts).join(" ") : String(one).toLowerCase();
  function update() {
    const words = search.value.toLowerCase().split(/\s+/).filter(Boolean);
    fill(
      content,
      render((one) => words.every((word) => texts(one).includes(word))),
    );
    if (!content.children.length) fill(content, quiet(words.length ? "Nothing matches the filter." : nothing));
  }
  update();
  return [heading(title, search), content];
}
