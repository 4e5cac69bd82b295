// Loads the libraries in `lib`. A build without access to npm's registry has none: each user has a plain fallback.
import { code, element } from "./dom.js";

/** @param {string} name The package's name. @param {string} extension */
export const libraryUrl = (name, extension) =>
  new URL(`lib/${name.replace("@", "").replace("/", "-")}.${extension}`, import.meta.url).href;

/** @param {string} name @returns {Promise<any>} The module, or null if it is not installed. */
export async function library(name) {
  try {
    return await import(libraryUrl(name, "js"));
  } catch (error) {
    console.warn(`${name} is not available`, error);
    return null;
  }
}

/** Adds a library's style sheet, and waits for it. @param {string} name */
export function libraryStyle(name, target = document) {
  return new Promise((resolve) => {
    target.head.append(
      element("link", { rel: "stylesheet", href: libraryUrl(name, "css"), onload: resolve, onerror: resolve }),
    );
  });
}

/** @param {string} what */
export const missingLibrary = (what) =>
  element(
    "p",
    { class: "note missing-library" },
    `This installation was built without the library for ${what}. `,
    "To get it, install Sextant again with ",
    code("SEXTANT_WEB_LIBRARIES=1"),
    " and without the installer's cache. If npm's registry is out of reach, name a mirror in ",
    code("npm_config_registry"),
    ".",
  );
