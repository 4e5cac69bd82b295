// The field for an expression. Enter runs it; Tab, or the arrows and Enter, take a completion.

import { code, element, fill, quiet } from "../dom.js";
import { completions } from "./completion.js";

export function editor(id, request, run) {
  const list = element("ul", { id, role: "listbox", "aria-label": "Completions" });
  const input = element("textarea", {
    rows: 2,
    spellcheck: "false",
    "aria-label": "PromQL expression",
    "aria-autocomplete": "list",
    "aria-controls": id,
    placeholder: "Expression. Enter runs it, Shift+Enter adds a line.",
    oninput: suggest,
    onkeydown: press,
    onblur: () => offer([]),
    onclick: () => offer([]),
  });
  let offered = [],
    chosen = -1,
    turn = 0;

  function offer(found, place = -1) {
    [offered, chosen] = [found, place];
    turn++;
    fill(
      list,
      found.map((one, at) =>
        element(
          "li",
          {
            id: `${id}-${at}`,
            role: "option",
            "aria-selected": String(at === chosen),
            onmousedown: (event) => {
              event.preventDefault();
              take(one);
            },
          },
          code(one.name),
          quiet(one.hint),
        ),
      ),
    );
    input.setAttribute("aria-activedescendant", list.children[chosen]?.id ?? "");
    list.children[chosen]?.scrollIntoView({ block: "nearest" });
  }

  async function suggest() {
    offer([]);
    const mine = turn;
    // A half-typed selector may be refused by the server: then there is nothing to offer.
    const found = await completions(request, input.value.slice(0, input.selectionStart)).catch(() => []);
    if (mine === turn) offer(found);
  }

  function take({ text, replaces }) {
    const at = input.selectionStart,
      hasQuote = text.endsWith('"') && input.value[at] === '"';
    input.setRangeText(text, at - replaces, at + hasQuote, "end");
    if (text.endsWith('="')) suggest();
    else offer([]);
  }

  function press(event) {
    const { key } = event,
      count = offered.length;
    if (event.shiftKey || event.isComposing) return;
    if (count && key === "ArrowDown") offer(offered, (chosen + 1) % count);
    else if (count && key === "ArrowUp") offer(offered, (chosen > 0 ? chosen : count) - 1);
    else if (count && (key === "Tab" || (key === "Enter" && chosen >= 0))) take(offered[Math.max(chosen, 0)]);
    else if (key === "Enter") {
      offer([]);
      run();
    } else return offer([]);
    event.preventDefault();
  }

  return { input, node: element("div", { class: "editor" }, input, list) };
}
