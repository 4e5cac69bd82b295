// Navigation within the page. All state that matters is in the address, so every view can be linked to.
import { address } from "./ui/dom.js";

/**
 * What a view's module is called with. It returns its content, and keeps it current until `signal` aborts.
 * @typedef {object} View
 * @property {string} [section] The first segment of the path.
 * @property {string[]} path The decoded segments after the first.
 * @property {Record<string, string>} query
 * @property {string} namespace The chosen namespace, or "" for all.
 * @property {AbortSignal} signal
 */

export const currentQuery = () => Object.fromEntries(new URLSearchParams(location.search));
/** The current address with some parameters changed; "" removes one. @param {Record<string, any>} changes */
export const here = (changes) => address(location.pathname, { ...currentQuery(), ...changes });
/** Notes state in the address without showing the view anew. @param {Record<string, any>} changes */
export const remember = (changes) => history.replaceState(null, "", here(changes));

/** Shows the view of an address. @param {string} url */
export function navigate(url) {
  history.pushState(null, "", url);
  dispatchEvent(new Event("navigated"));
}

/** Calls `render` after each navigation, and makes links and search forms navigate. @param {() => void} render */
export function listen(render) {
  addEventListener("popstate", render);
  addEventListener("navigated", render);
  addEventListener("click", (event) => {
    const href = /** @type {Element} */ (event.target).closest("a[href]")?.getAttribute("href");
    const isPlain = !(event.ctrlKey || event.metaKey || event.shiftKey || event.altKey || event.defaultPrevented);
    const url = href && new URL(href, document.baseURI);
    if (!url || !isPlain || url.origin !== location.origin || url.protocol === "blob:") return;
    event.preventDefault();
    navigate(url.href);
  });
  addEventListener("submit", (event) => {
    const form = /** @type {HTMLFormElement} */ (event.target);
    if (form.role !== "search" || event.defaultPrevented) return;
    event.preventDefault();
    navigate(address(location.pathname, Object.fromEntries(new FormData(form))));
  });
}
