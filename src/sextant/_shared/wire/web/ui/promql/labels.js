// Label sets and links to the query page.
import { code, element, quiet } from "../dom.js";

export const quotedName = (name) => (/^[a-zA-Z_:][\w:]*$/.test(name) ? name : JSON.stringify(name));

export function queryLink(
  expression,
  content = /** @type {import("../dom.js").Content} */ (code(expression)),
  tab = "table",
) {
  return element("a", { href: `query?${new URLSearchParams({ "g0.expr": expression, "g0.tab": tab })}` }, content);
}

// A label set, written so that it can be pasted as a selector.
export function labels(metric) {
  const { __name__: name = "", ...rest } = metric;
  const isBare = quotedName(name) === name;
  const pairs = Object.entries(isBare ? rest : metric).map(([key, text], place) => [
    place > 0 && ", ",
    quiet(`${quotedName(key)}=`),
    JSON.stringify(text),
  ]);
  return element("code", {}, isBare && element("b", {}, name), (pairs.length > 0 || !isBare) && ["{", pairs, "}"]);
}
